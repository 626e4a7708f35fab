//! The rows of `holdfast top`, from the loads that clients report (decision 42). Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_proto::activity::{Counts, Load, Source};
use holdfast_proto::loads::parent_of;

/// A directory is named if it has at least one part in so many of a program's load. Otherwise it counts for its parent.
const SHARE_DIVISOR: u64 = 5;

/// The common origin of the calls in a row. Each part is empty if it is unknown, or differs among them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The volume's name.
    pub volume: String,
    /// The ID of the mount or gateway.
    pub client: Option<u64>,
    /// The host, user and program.
    pub source: Source,
    /// From the volume's root, with a leading slash. It includes what is below it, unless that has a row of its own.
    pub directory: Option<Vec<u8>>,
}

/// The calls of one second.
pub type Row = (Origin, Counts);

fn add<K: Ord>(sums: &mut BTreeMap<K, Counts>, key: K, counts: Counts) {
    let sum = sums.entry(key).or_default();
    *sum = sum.and(counts);
}

/// Calls without a directory, such as those for files that have been deleted since, count for the heaviest one.
fn directories_of(load: &Load) -> Vec<(Option<Vec<u8>>, Counts)> {
    let (mut left, mut unplaced, mut found) = (BTreeMap::new(), Counts::default(), Vec::new());
    for (directory, counts) in load.spots.iter().map(|it| (it.directory.as_deref(), it.counts.unwrap_or_default())) {
        match directory {
            Some(path) => add(&mut left, path, counts),
            None => unplaced = unplaced.and(counts),
        }
    }
    let least = left.values().map(|it| it.weight()).fold(0, u64::saturating_add).div_ceil(SHARE_DIVISOR);
    // A directory sorts before all that is below it.
    while let Some((path, counts)) = left.pop_last() {
        if path.is_empty() || counts.weight() >= least {
            found.push((Some([b"/", path].concat()), counts));
        } else {
            add(&mut left, parent_of(path), counts);
        }
    }
    match found.iter_mut().max_by_key(|(_, counts)| counts.weight()) {
        Some((_, counts)) => *counts = counts.and(unplaced),
        None => found.push((None, unplaced)),
    }
    found
}

/// The rows of one volume.
pub fn rows_of(volume: &str, loads: &[Load]) -> Vec<Row> {
    let of_load = |load: &Load| {
        let (client, source) = (Some(load.session).filter(|it| *it != 0), load.source.clone().unwrap_or_default());
        let origin = move |directory| Origin { volume: volume.to_owned(), client, source: source.clone(), directory };
        directories_of(load).into_iter().map(move |(directory, counts)| (origin(directory), counts))
    };
    loads.iter().flat_map(of_load).collect()
}

/// Adds up the rows that `generalize` makes equal. The heaviest come first.
pub fn grouped(rows: Vec<Row>, generalize: impl Fn(Origin) -> Origin) -> Vec<Row> {
    let mut sums = BTreeMap::new();
    rows.into_iter().for_each(|(origin, counts)| add(&mut sums, generalize(origin), counts));
    let mut rows = Vec::from_iter(sums);
    rows.sort_by_key(|(_, counts)| Reverse(counts.weight()));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::activity::Spot;

    fn directories(spots: &[(Option<&str>, u64)]) -> Vec<(String, u64)> {
        let spot = |(path, operations_count): &(Option<&str>, u64)| Spot {
            inode: 0,
            directory: path.map(|it| it.to_owned().into()),
            counts: Some(Counts { operations_count: *operations_count, ..Counts::default() }),
        };
        let rows = rows_of("demo", &[Load { spots: spots.iter().map(spot).collect(), ..Load::default() }]);
        let named = |(origin, counts): Row| {
            (String::from_utf8(origin.directory.unwrap_or_default()).unwrap(), counts.operations_count)
        };
        grouped(rows, |it| it).into_iter().map(named).collect()
    }

    #[test]
    fn a_storm_in_many_directories_is_shown_at_the_one_above_them() {
        let paths = Vec::from_iter((0..10).map(|number| format!("home/ann/job/{number}")));
        let mut spots = Vec::from_iter(paths.iter().map(|it| (Some(it.as_str()), 10)));
        spots.extend([(Some("data/in"), 50), (Some("etc"), 1), (None, 7)]);
        assert_eq!(directories(&spots), [("/home/ann/job".into(), 107), ("/data/in".into(), 50), ("/".into(), 1)]);
        assert_eq!(directories(&[(None, 3)]), [(String::new(), 3)]);
    }
}
