//! Problems of disks that are out of service, and of files that recovery has kept. Pure.

use holdfast_proto::control::disk_detail::Fault;
use holdfast_proto::control::{Disk, DiskDetail, Node, Role};

use super::devices::DiskState;
use super::problem::Grade::{Degraded, Note};
use super::problem::Problem;
use crate::cluster::name_of;
use crate::text::{shell_quoted, show_ms, show_size};

const HUNG: &str = "is hung: it is not completing I/O, and is out of service until it responds";
const CHECK: &str = "check the drive and the kernel log";

/// A data disk, with all that is needed to find the drive.
pub(super) fn disk_name(node: &Node, disk: u64) -> String {
    format!("disk {disk} of {}", owner(node, node.disk_detail(disk)))
}

fn owner(node: &Node, detail: Option<&DiskDetail>) -> String {
    let location = detail.and_then(|it| it.location.as_ref()).map(|it| format!(" (host {}, {it})", node.host));
    name_of(node) + &location.unwrap_or_default()
}

/// The problem of a data disk that is out of service while its node is online.
pub(super) fn of_outage(name: &str, node: &Node, disk: &Disk, prospect: &str) -> Option<Problem> {
    let id = disk.disk;
    let error = node.disk_detail(id).filter(|it| !it.error.is_empty()).map(|it| format!(": {}", it.error));
    let error = error.unwrap_or_default();
    let replace = format!("{}, or give it up with 'holdfast disk remove {id}'", replacement(id, node.disk_detail(id)));
    let (kind, state, remedy) = match DiskState::of(node, disk) {
        DiskState::Hung => ("hung_disk", HUNG.to_owned(), format!("{CHECK}; if it is dead, {replace}")),
        DiskState::Loading => ("loading_disk", "is being loaded".to_owned(), format!("see 'holdfast disk show {id}'")),
        DiskState::Missing => {
            let state = format!("is missing (is its file system mounted and writable?){error}");
            ("away_disk", state, format!("if it is dead, {replace}"))
        }
        DiskState::Failed => {
            let recover = format!("if the cause is fixed, return it to service with 'holdfast disk recover {id}'");
            let remedy =
                if node.removed_disks.contains(&id) { replace } else { format!("{recover}; otherwise {replace}") };
            ("failed_disk", format!("has failed{error}"), remedy)
        }
        _ => return None,
    };
    if !node.member_disks.contains(&id) {
        let grade = if DiskState::of(node, disk) == DiskState::Hung { Degraded } else { Note };
        return Some(grade.of(kind, format!("{name} {state}; no data depends on it; {remedy}")));
    }
    let outlook = rebuild_outlook(node, disk.used_bytes, node.lost_disks.contains(&id), prospect);
    Some(Degraded.of(kind, format!("{name} {state}{outlook}; {remedy}")))
}

/// How to replace a disk. The command has the real paths if they can be pasted into a shell as they are.
fn replacement(id: u64, detail: Option<&DiskDetail>) -> String {
    let is_plain = |path: &&String| !path.is_empty() && shell_quoted(path) == **path;
    let paths = detail.and_then(|it| Some([&it.node_directory, &it.location.as_ref()?.path]));
    match paths.filter(|paths| paths.iter().all(is_plain)) {
        Some([dir, disk]) => format!(
            "mount a new drive in its place and run 'holdfast disk replace {id} --dir {dir} --disk {disk}' as root"
        ),
        None => format!("replace it with 'holdfast disk replace {id} --dir DATANODE_DIR --disk NEW_DISK'"),
    }
}

/// When the data on a node's offline disks will be rebuilt.
pub(super) fn rebuild_outlook(node: &Node, used_bytes: u64, is_lost: bool, prospect: &str) -> String {
    let data = if used_bytes == 0 { "data".to_owned() } else { show_size(used_bytes) };
    match node.lost_in_ms {
        _ if is_lost => format!("; its data {prospect}"),
        None => String::new(),
        Some(left) => {
            format!("; unless it returns within {}, its {data} {prospect}", show_ms(left))
        }
    }
}

/// The problems of a node's log disk, of its paths without a disk, and of its kept files.
pub(super) fn of_node(node: &Node) -> impl Iterator<Item = Problem> {
    node.disk_details.iter().flat_map(move |detail| {
        let found = match node.role() {
            Role::Datanode => [of_unusable_path(node, detail), of_kept_segments(node, detail)],
            _ => [of_log_fault(node, detail), of_unknown_files(node, detail)],
        };
        let disk = Some(detail.disk()).filter(|id| *id != 0);
        found.into_iter().flatten().map(move |problem| Problem { node: Some(node.node), disk, ..problem })
    })
}

fn of_log_fault(node: &Node, detail: &DiskDetail) -> Option<Problem> {
    let (kind, state) = match detail.fault() {
        Fault::Hung => ("hung_log_disk", format!("{HUNG}; {CHECK}")),
        Fault::Unusable => ("failed_log_disk", format!("has failed: {}; {CHECK}, then restart the node", detail.error)),
        Fault::None | Fault::Loading => return None,
    };
    let (role, by) = if node.role() == Role::Volmgr { ("volmgr", " --by NEW") } else { ("metanode", "") };
    let remedy = format!("if the drive is dead, replace the node with 'holdfast {role} replace {}{by}'", node.node);
    Some(Degraded.of(kind, format!("the log disk of {} {state}; {remedy}", owner(node, Some(detail)))))
}

fn of_unusable_path(node: &Node, detail: &DiskDetail) -> Option<Problem> {
    let reason = match (detail.disk(), detail.fault()) {
        (0, Fault::Hung) => "it is not completing I/O",
        (0, Fault::Unusable) => &detail.error,
        (id, Fault::Unusable) if node.disks.iter().all(|disk| disk.disk != id) => return of_denied_path(node, detail),
        _ => return None,
    };
    if let Some(denied) = of_denied_path(node, detail) {
        return Some(denied);
    }
    let text = format!(
        "a configured disk of {} cannot be used: {reason}; mount its file system, format it with 'holdfast disk add --dir DATANODE_DIR --disk DISK' if it is new, or remove it from the configuration",
        owner(node, Some(detail))
    );
    Some(Degraded.of("unusable_disk", text))
}

/// A path keeps the ID of a removed disk until its successor can be read. Other errors there are those of the removed disk.
fn of_denied_path(node: &Node, detail: &DiskDetail) -> Option<Problem> {
    let (name, error) = (owner(node, Some(detail)), &detail.error);
    let text = format!(
        "a configured disk of {name} cannot be used: {error}; mount its file system, give it to the datanode's user with 'chown -R', or format it with 'holdfast disk add --dir DATANODE_DIR --disk DISK' if it is new"
    );
    detail.is_denied.then(|| Degraded.of("unusable_disk", text))
}

fn of_kept_segments(node: &Node, detail: &DiskDetail) -> Option<Problem> {
    let (files, name) = (kept_files(detail)?, disk_name(node, detail.disk()));
    let text = format!(
        "{name} has segments with damaged headers, which were kept: {files}; their shards are rebuilt from other disks; delete these files once 'holdfast fsck VOLUME' finds every volume intact"
    );
    Some(Degraded.of("unreadable_segments", text))
}

fn of_unknown_files(node: &Node, detail: &DiskDetail) -> Option<Problem> {
    let (files, name) = (kept_files(detail)?, name_of(node));
    Some(Note.of(
        "unknown_files",
        format!("{name} has unknown files beside its log, which were kept: {files}; move them elsewhere"),
    ))
}

fn kept_files(detail: &DiskDetail) -> Option<String> {
    let files: Vec<String> = detail.kept_files.iter().map(|file| file.escape_debug().to_string()).collect();
    (!files.is_empty()).then(|| files.join(", "))
}
