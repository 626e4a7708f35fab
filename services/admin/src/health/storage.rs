//! Problems of a volume's storage classes, and of the conversion of its data. Pure.

use holdfast_proto::control::{ChunkCount, LayoutStatus, Volume};
use holdfast_proto::storage::{Conversion, Layout};

use super::problem::Grade::{AtRisk, Degraded, Note};
use super::problem::Problem;
use crate::text::{counted, show_size};
use crate::volume::storage_of;

pub(super) fn of_volume(volume: &Volume) -> Vec<Problem> {
    let mut problems = of_hosts(volume);
    let Some(storage) = &volume.storage else { return problems };
    // Tables count chunks at once, whereas their survey for the conversion may be under way.
    let is_reduced = |count: &&ChunkCount| {
        count.parity_shards > 0 && storage.layouts.iter().all(|it| it.parity_shards != count.parity_shards)
    };
    let reduced_count = volume.chunks.iter().filter(is_reduced).map(|count| count.chunks_count).sum();
    problems.extend(of_conversion(&volume.name, &volume.conversion.clone().unwrap_or_default(), reduced_count));
    problems.extend(of_recall(volume));
    for (number, class) in storage.live_classes() {
        let (name, Some(layout)) = (&class.name, volume.layouts.get(class.layout as usize)) else { continue };
        if !layout.unplaceable.is_empty() {
            let text = format!(
                "class '{name}' cannot grow: {}; see 'holdfast disk add --help', 'holdfast disk label --help' or 'holdfast class set --help'",
                layout.unplaceable
            );
            problems.push(Degraded.of("class_unplaceable", text));
        } else if layout.available_bytes < super::space::FULL_BYTES && number != 0 {
            let text = format!(
                "class '{name}' has no free space; delete files, or add disks: see 'holdfast disk add --help' and 'holdfast disk label --help'"
            );
            problems.push(Degraded.of("class_full", text));
        }
        if layout.misplaced_slots > 0 {
            let slots = counted(layout.misplaced_slots, "slot");
            let text = format!(
                "class '{name}' has {slots} on disks with another label or in the wrong zone; rebalancing moves them when a suitable disk has space: see 'holdfast disk label --help'"
            );
            problems.push(Degraded.of("misplaced_slots", text));
        }
    }
    problems
}

/// Whether its data does not survive a host, although it could.
pub(super) fn needs_a_host(volume: &Volume) -> bool {
    !of_hosts(volume).is_empty()
}

/// Layouts with data or a class that do not survive a host, although the cluster has enough hosts.
fn of_hosts(volume: &Volume) -> Vec<Problem> {
    let (name, storage) = (&volume.name, storage_of(volume));
    let of_layout = |(number, layout): (u32, &Layout)| {
        let LayoutStatus { crowded_slots, fitting_code, .. } = volume.layouts.get(number as usize)?;
        if *crowded_slots == 0 && fitting_code.is_empty() {
            return None;
        }
        let code = format!("{}+{}", layout.data_shards, layout.parity_shards);
        let Some((index, class)) = storage.live_classes().find(|(_, class)| class.layout == number) else {
            let text = format!(
                "data with its previous code {code} does not survive the failure of a host until it is converted; see 'holdfast volume show {name}'"
            );
            let has_data = volume.usage.iter().any(|usage| usage.layout == number && usage.chunks_count > 0);
            return has_data.then(|| Degraded.of("weak_code", text));
        };
        if *crowded_slots > 0 {
            let text = format!(
                "some hosts have too many shards of its {code} data, so the failure of one would make it unreadable; rebalancing has {} left to move, for which the other hosts need working disks with free space: see 'holdfast host list'",
                counted(*crowded_slots, "slot")
            );
            return Some(Degraded.of("misplaced_slots", text));
        }
        let command = match index {
            0 => format!("'holdfast volume set {name} --code {fitting_code}'"),
            _ => format!("'holdfast class set {name} {} --code {fitting_code}'", class.name),
        };
        let text = format!(
            "the hosts have too few disks for {code} to survive the failure of one; add disks to the smaller hosts, or run {command}"
        );
        Some(Degraded.of("weak_code", text))
    };
    (0..).zip(&storage.layouts).filter_map(of_layout).collect()
}

fn of_recall(Volume { name, conversion, .. }: &Volume) -> Option<Problem> {
    let size = show_size(conversion.as_ref().map(|it| it.stranded_bytes).filter(|bytes| *bytes > 0)?);
    let text = format!(
        "an interrupted recall has left {size} in an interim class, where files do not age; run 'holdfast storage recall {name} --resume'"
    );
    Some(Degraded.of("recall", text))
}

fn of_conversion(
    volume: &str,
    Conversion { pending_bytes, exposed_bytes, weaker_bytes, held_back, .. }: &Conversion,
    reduced_count: u64,
) -> Option<Problem> {
    let state = if held_back.is_empty() { "in progress".to_owned() } else { format!("waiting: {held_back}") };
    if *exposed_bytes > 0 || reduced_count > 0 {
        let size = if *exposed_bytes > 0 { show_size(*exposed_bytes) } else { counted(reduced_count, "chunk") };
        let text = format!(
            "{size} written during a zone outage would not survive the loss of a zone; the rewrite is {state}; see 'holdfast volume show {volume}'"
        );
        return Some(AtRisk.of("exposed_data", text));
    }
    let weaker = format!("{} with less redundancy than its class", show_size(*weaker_bytes));
    if *weaker_bytes > 0 && !held_back.is_empty() {
        let text = format!("it has {weaker}; the conversion is {state}; see 'holdfast volume show {volume}'");
        return Some(Degraded.of("weak_code", text));
    }
    let part = if *weaker_bytes > 0 { format!(", including {weaker}") } else { String::new() };
    let text =
        format!("{} left to convert to another class, code or compression{part}; {state}", show_size(*pending_bytes));
    (*pending_bytes > 0).then(|| Note.of("converting", text))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::storage::{Storage, Usage};

    use super::*;

    #[test]
    fn a_crowded_host_degrades_a_volume_and_a_code_that_cannot_fit_is_named() {
        let found = |layout| {
            let (name, layouts) = ("demo".to_owned(), vec![layout]);
            let volume = Volume { name, data_shards: 4, parity_shards: 2, layouts, ..Volume::default() };
            of_volume(&volume).pop().map(|it| (it.grade, it.text.contains("'holdfast volume set demo --code 2+1'")))
        };
        assert_eq!(found(LayoutStatus::default()), None);
        assert_eq!(found(LayoutStatus { crowded_slots: 1, ..LayoutStatus::default() }), Some((Degraded, false)));
        assert_eq!(
            found(LayoutStatus { fitting_code: "2+1".into(), ..LayoutStatus::default() }),
            Some((Degraded, true))
        );
    }

    #[test]
    fn a_previous_code_that_needs_a_host_is_a_problem_until_its_data_is_converted() {
        let kinds = [1, 0].map(|chunks_count| {
            let mut storage = Storage::plain(4, 2);
            storage.layouts.extend(Storage::plain(3, 2).layouts);
            storage.classes[0].layout = 1;
            let layouts =
                ["3+2", ""].map(|code| LayoutStatus { fitting_code: code.into(), ..Default::default() }).into();
            let usage = vec![Usage { chunks_count, ..Usage::default() }];
            of_volume(&Volume { storage: Some(storage), layouts, usage, ..Volume::default() }).pop().map(|it| it.kind)
        });
        assert_eq!(kinds, [Some("weak_code"), None]);
    }

    #[test]
    fn data_that_is_weaker_than_its_class_is_named_and_is_a_problem_while_it_waits() {
        let found = ["", "healing is paused"].map(|reason| {
            let conversion =
                Conversion { pending_bytes: 9, weaker_bytes: 5, held_back: reason.into(), ..Default::default() };
            of_conversion("demo", &conversion, 0).map(|it| (it.grade, it.text.contains("5 B with less redundancy")))
        });
        assert_eq!(found, [Some((Note, true)), Some((Degraded, true))]);
    }

    #[test]
    fn reduced_parity_is_reported_before_a_survey_has_found_it() {
        let kinds = [12, 3].map(|parity_shards| {
            let chunks = vec![ChunkCount { parity_shards, chunks_count: 1, ..ChunkCount::default() }];
            let storage = Some(Storage::plain(6, 12));
            of_volume(&Volume { chunks, storage, ..Volume::default() }).pop().map(|problem| problem.kind)
        });
        assert_eq!(kinds, [None, Some("exposed_data")]);
    }

    #[test]
    fn an_interrupted_recall_is_a_problem_with_the_command_that_finishes_it() {
        let found = [0, 9].map(|stranded_bytes| {
            let conversion = Some(Conversion { stranded_bytes, ..Conversion::default() });
            let volume =
                Volume { name: "demo".into(), storage: Some(Storage::plain(4, 2)), conversion, ..Volume::default() };
            of_volume(&volume).pop().map(|it| (it.grade, it.text.ends_with("'holdfast storage recall demo --resume'")))
        });
        assert_eq!(found, [None, Some((Degraded, true))]);
    }

    #[test]
    fn a_conversion_is_a_note_unless_data_has_reduced_parity() {
        let grade = |(pending_bytes, exposed_bytes)| {
            Some(of_conversion("demo", &Conversion { pending_bytes, exposed_bytes, ..Conversion::default() }, 0)?.grade)
        };
        assert_eq!([(0, 0), (9, 0), (9, 1)].map(grade), [None, Some(Note), Some(AtRisk)]);
    }
}
