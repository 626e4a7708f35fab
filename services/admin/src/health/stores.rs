//! Problems of object stores, and those that keep data in them.

use holdfast_proto::control::{Cluster, Volume, VolumeState};
use holdfast_proto::store::{Loss, Status};

use super::problem::Grade::{Degraded, Note, Unavailable};
use super::problem::Problem;
use crate::client::Admin;
use crate::error::Result;
use crate::stores::{is_defined, note_of, usage_of};
use crate::text::{counted, show_size};

/// A leader's reasons for holding a conversion back, or their beginnings.
const NO_SPACE: &str = "the destination is nearly full";
const UNREADABLE: &str = "some data is unreadable";

/// The reason why a volume's data will not leave its stores until somebody acts.
pub async fn dead_end(admin: &Admin, volume: &Volume) -> Result<Option<String>> {
    let held_back = volume.conversion.as_ref().map_or("", |it| &it.held_back);
    if held_back.starts_with(NO_SPACE) {
        let remedy = "delete files, or see 'holdfast disk add --help'";
        return Ok(Some(format!("the disks have no space for more data of volume '{}'; {remedy}", volume.name)));
    }
    let reasons = [
        ("metadata_disk_full", true),
        ("no_room", true),
        ("missing_objects", false),
        ("archived_objects", false),
        ("store_errors", false),
    ];
    let is_reason = |it: &Problem| {
        let is_own = it.volume.as_ref() == Some(&volume.name);
        let is_led = it.volume.is_none() && it.node == Some(volume.leader_node);
        (is_own || is_led)
            && reasons.iter().any(|(kind, always)| *kind == it.kind && (*always || held_back.starts_with(UNREADABLE)))
    };
    Ok(super::Status::query(admin).await?.problems.into_iter().find(is_reason).map(|it| it.text))
}

pub(super) fn of_cluster(cluster: &Cluster, volumes: &[Volume]) -> Vec<Problem> {
    let active = volumes.iter().filter(|it| it.state() == VolumeState::Active);
    let mut problems = Vec::new();
    for status in &cluster.stores {
        match of_store(status, volumes) {
            Some(outage) => problems.push(outage),
            None => problems
                .extend(of_reads(status, volumes).into_iter().chain(of_owner(status).or_else(|| of_refusal(status)))),
        }
        problems.extend(of_keeping(status));
    }
    for volume in active {
        problems.extend(of_unknown_store(cluster, volume));
        problems.extend(volume.losses.iter().flat_map(|loss| of_loss(cluster, volume, loss)));
    }
    problems
}

fn of_store(Status { name, store, servers, failing, error, .. }: &Status, volumes: &[Volume]) -> Option<Problem> {
    let (store, first) = store.as_ref().zip(failing.first())?;
    let (grade, effect) = match (servers.is_empty(), usage_of(volumes, store.id).1) {
        (false, _) => {
            (Degraded, format!("fails on {}, such as node {first}", counted(failing.len() as u64, "datanode")))
        }
        (true, 0) => (Degraded, "is unreachable, so no data moves there".to_owned()),
        (true, bytes) => (Unavailable, format!("is unreachable, so reads of its {} wait", show_size(bytes))),
    };
    let remedy = "check its server and the network; to replace its key, see 'holdfast store set --help'";
    let text = format!("store '{name}' at {} {effect}: {error}; {remedy}", store.url);
    Some(grade.of("store_unreachable", text))
}

fn of_owner(Status { name, store, is_read_only, .. }: &Status) -> Option<Problem> {
    let url = &store.as_ref().filter(|_| *is_read_only)?.url;
    let text = format!(
        "store '{name}' at {url} is read-only, because this cluster was restored, copied or moved, or another has taken the prefix over; nothing is uploaded or deleted. If no other cluster needs its objects, run 'holdfast store set {name} --take-over --key-file FILE'"
    );
    Some(Degraded.of("store_read_only", text))
}

fn of_reads(Status { name, store, read_error, .. }: &Status, volumes: &[Volume]) -> Option<Problem> {
    let store = store.as_ref().filter(|_| !read_error.is_empty())?;
    let grade = if usage_of(volumes, store.id).1 == 0 { Degraded } else { Unavailable };
    let text =
        format!("reads from store '{name}' at {} fail: {read_error}; check its server and the key's rights", store.url);
    Some(grade.of("store_errors", text))
}

fn of_refusal(Status { name, store, refusal, .. }: &Status) -> Option<Problem> {
    let url = &store.as_ref().filter(|_| !refusal.is_empty())?.url;
    let remedy = "check its server, the bucket's quota and the key's rights";
    Some(Degraded.of("store_errors", format!("store '{name}' at {url}: {refusal}; {remedy}")))
}

fn of_keeping(status: &Status) -> Option<Problem> {
    let (name, url, note) = (&status.name, &status.store.as_ref()?.url, note_of(status)?);
    Some(Note.of("store_keeps_deleted", format!("store '{name}' at {url}: {note}; check the bucket's settings")))
}

fn about(volume: &Volume, kind: &'static str, text: &str) -> Problem {
    Problem { volume: Some(volume.name.clone()), ..Unavailable.of(kind, format!("volume '{}': {text}", volume.name)) }
}

/// A restore of the volume managers loses the stores that were added or changed after its backup.
fn of_unknown_store(cluster: &Cluster, volume: &Volume) -> Option<Problem> {
    let mut used = volume.layouts.iter().zip(&volume.storage.as_ref()?.layouts).filter(|(it, _)| it.groups_count > 0);
    let (_, layout) = used.find(|(_, layout)| !layout.is_local() && !is_defined(cluster, layout.store))?;
    let text =
        format!("its store is disabled since a restore; run 'holdfast store add {} URL' with its URL", layout.label);
    Some(about(volume, "store_unreachable", &text))
}

fn of_loss(cluster: &Cluster, volume: &Volume, loss: &Loss) -> Vec<Problem> {
    let named = |it: &Status| {
        Some(format!("store '{}' at {}", it.name, it.store.as_ref().filter(|it| it.id == loss.store)?.url))
    };
    let (store, name) = (cluster.stores.iter().find_map(named).unwrap_or_else(|| "a store".to_owned()), &volume.name);
    let restore = "Restore the objects in the bucket, or the files from a backup";
    let unarchive = "Restore the objects to a class with instant access, and remove the bucket's lifecycle rule";
    let faults = [
        ("missing_objects", loss.missing_count, "missing", "", restore),
        ("store_errors", loss.damaged_count, "damaged", " --verify-data", restore),
        ("archived_objects", loss.archived_count, "archived", "", unarchive),
    ];
    let problem = |(kind, count, state, option, remedy)| {
        let objects = format!("{}{}", if loss.is_partial { "at least " } else { "" }, counted(count, "object"));
        let verb = if count == 1 { "is" } else { "are" };
        let files = format!("'holdfast fsck {name}{option}' lists the unreadable files");
        about(volume, kind, &format!("{objects} of {store} {verb} {state}; {files}. {remedy}"))
    };
    faults.into_iter().filter(|fault| fault.1 > 0).map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::{obstacle, state_of};
    use holdfast_proto::control::LayoutStatus;
    use holdfast_proto::storage::{Layout, Storage};
    use holdfast_proto::store::{Keeping, Store};

    fn world(change: fn(&mut Status, &mut Loss)) -> (Cluster, Volume) {
        let store = Some(Store { id: 7, url: "URL".into(), ..Store::default() });
        let mut status = Status { name: "cold".into(), store, servers: vec![1], ..Status::default() };
        let mut loss = Loss { store: 7, ..Loss::default() };
        change(&mut status, &mut loss);
        let volume = Volume {
            state: VolumeState::Active.into(),
            storage: Some(Storage { layouts: vec![Layout::of_store(7, "cold")], ..Storage::default() }),
            layouts: vec![LayoutStatus { groups_count: 1, ..LayoutStatus::default() }],
            losses: vec![loss],
            ..Volume::default()
        };
        (Cluster { stores: vec![status], ..Cluster::default() }, volume)
    }

    #[test]
    fn each_fault_names_its_store_and_only_keeping_leaves_it_online() {
        let cases = [
            (world(|it, _| it.read_error = "503".into()), "store_errors", "fail: 503", "degraded"),
            (world(|it, _| it.refusal = "uploads fail: 507".into()), "store_errors", "507", "degraded"),
            (world(|_, it| it.missing_count = 2), "missing_objects", "are missing", "degraded"),
            (world(|_, it| it.damaged_count = 1), "store_errors", "is damaged", "degraded"),
            (
                world(|_, it| (it.archived_count, it.is_partial) = (9, true)),
                "archived_objects",
                "at least 9",
                "degraded",
            ),
            (world(|it, _| it.set_keeping(Keeping::Versions)), "store_keeps_deleted", "versioned", "online"),
            (world(|it, _| it.set_keeping(Keeping::Retention)), "store_keeps_deleted", "retention", "online"),
        ];
        for ((cluster, volume), kind, words, state) in cases {
            let volumes = [volume];
            let [problem] = &of_cluster(&cluster, &volumes)[..] else { panic!("{words}") };
            assert!(problem.text.contains("store 'cold' at URL") && problem.text.contains(words), "{}", problem.text);
            assert_eq!((problem.kind, state_of(&cluster.stores[0], &volumes)), (kind, state));
            assert_eq!(problem.grade == Note, state == "online");
        }
    }

    #[test]
    fn a_recall_waits_only_for_reads_and_a_drain_for_deletions_too() {
        let waits = |(cluster, volume)| [false, true].map(|deletes| obstacle(&cluster, &volume, deletes).is_some());
        assert_eq!(waits(world(|it, _| it.is_read_only = true)), [false, true]);
        assert_eq!(waits(world(|it, _| it.refusal = "deletions fail".into())), [false, true]);
        assert_eq!(waits(world(|it, _| it.read_error = "503".into())), [true, false]);
        assert_eq!(waits(world(|it, _| (it.servers, it.error) = (Vec::new(), "down".into()))), [true, true]);
    }
}
