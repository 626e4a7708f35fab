//! Decides which entries of the trash make up a deleted tree. Entries are in the order of removal, so a directory follows its contents. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::Entry;

/// A deletion may stall this long, for example during a failover.
pub(super) const PAUSE_NS: i64 = 30_000_000_000;
/// Apart from pauses it removes a name at least this often, which tells it from a program that keeps deleting temporary files.
const PACE_NS: i64 = 100_000_000;

pub(super) type Chosen<'a> = BTreeMap<&'a Path, &'a Entry>;

/// The first entry of the deletion that ended with the last one.
pub(super) fn start_of_deletion<'a>(entries: &[&'a Entry]) -> Option<&'a Entry> {
    let (mut first, mut slack_ns) = (*entries.last()?, PAUSE_NS);
    for earlier in entries.iter().rev() {
        let pause_ns = first.removed_ns.saturating_sub(earlier.removed_ns);
        slack_ns = (slack_ns + PACE_NS).min(PAUSE_NS) - pause_ns.max(0);
        // A long step back is a correction of the clock.
        if slack_ns < 0 || pause_ns < -PAUSE_NS {
            break;
        }
        first = earlier;
    }
    Some(first)
}

/// The latest of these entries for each path, without the contents of earlier directories of the same name.
pub(super) fn latest<'a>(entries: &[&'a Entry]) -> Chosen<'a> {
    let (mut chosen, mut superseded) = (BTreeMap::<_, &Entry>::new(), BTreeSet::new());
    for entry in entries.iter().rev() {
        if entry.path.ancestors().all(|above| !superseded.contains(above)) {
            let later = *chosen.entry(entry.path.as_path()).or_insert(entry);
            if later.id != entry.id || !entry.is_directory {
                superseded.insert(entry.path.as_path());
            }
        }
    }
    // A file gives way to a directory that had its name later, even if that directory is not in the trash.
    let parents: BTreeSet<_> = chosen.keys().flat_map(|path| path.ancestors().skip(1)).collect();
    chosen.retain(|path, entry| entry.is_directory || !parents.contains(path));
    chosen
}

/// The latest version of each path from this entry on.
fn starting_at<'a>(entries: &[&'a Entry], first: Option<&Entry>) -> Chosen<'a> {
    latest(&entries[entries.partition_point(|it| first.is_none_or(|first| it.id < first.id))..])
}

/// The names that the last deletion at or below `top` took away.
pub(super) fn last_deletion<'a>(entries: &[&'a Entry], top: &Path) -> Chosen<'a> {
    let mut chosen = starting_at(entries, start_of_deletion(entries));
    // Programs count, not processes: xargs(1) and many servers spread one deletion over several.
    let of_top = chosen.get(top).and_then(|it| it.program());
    let is_deleter = |it: &Entry| it.is_by_tool() || (of_top.is_some() && it.program() == of_top);
    let last = chosen.values().filter(|it| !it.is_directory && is_deleter(it)).map(|it| it.id).max();
    let is_part = |it: &Entry| it.remover.is_none() || is_deleter(it) || Some(it.id) > last;
    let needed =
        BTreeSet::from_iter(chosen.values().copied().filter(|it| is_part(it)).flat_map(|it| it.path.ancestors()));
    chosen.retain(|path, _| needed.contains(path));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_includes_a_stall_but_not_earlier_or_steady_removals() {
        let start_ms = |times_ms: Vec<i64>| {
            let all =
                Vec::from_iter(times_ms.iter().map(|ms| Entry { removed_ns: ms * 1_000_000, ..Entry::default() }));
            start_of_deletion(&Vec::from_iter(&all)).map(|it| it.removed_ns / 1_000_000)
        };
        assert_eq!(start_ms(vec![]), None);
        assert_eq!(start_ms(vec![900_000, 5, 4]), Some(5));
        assert_eq!(start_ms(vec![0, 60_000, 60_001, 80_000]), Some(60_000));
        assert_eq!(start_ms((0..=3_600_000).step_by(50).collect()), Some(0));
        assert_eq!(start_ms((0..=3_600_000).step_by(5_000).collect()), Some(3_570_000));
    }

    #[test]
    fn only_the_latest_version_of_each_file_and_directory_is_chosen() {
        let paths = ["d/old", "d/", "d/f", "d/f", "d/x/y", "d/x", "d/z", "d/z/w", "d/"];
        let entry = |(id, path): (u64, &str)| Entry {
            id,
            path: path.into(),
            is_directory: path.ends_with('/'),
            ..Entry::default()
        };
        let all = Vec::from_iter((0..).zip(paths).map(entry));
        let chosen = |last: usize| Vec::from_iter(latest(&Vec::from_iter(&all[..=last])).values().map(|it| it.id));
        assert_eq!(chosen(8), [8, 3, 5, 7]);
        assert_eq!(chosen(1), [1, 0]);
    }
}
