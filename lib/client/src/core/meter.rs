//! Counts calls by their sources and places, while the leader wants that for `holdfast top` (decision 42). Pure.

use super::Moment;
use holdfast_common::Random;
use holdfast_proto::activity::{Counts, Load, Source, Spot};
use holdfast_proto::loads::{REPORTED_MAX, SPOTS_MAX, keep_heaviest};
use std::collections::BTreeMap;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);
/// Further sources of a period are counted as one.
const SOURCES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Meter(Option<Box<Counting>>);

#[derive(Debug)]
struct Counting {
    period_end: Moment,
    current: BTreeMap<Source, Vec<Spot>>,
    /// Of the last period, until they are sent.
    finished: Vec<Load>,
    random: Random,
}

fn weight_of(spot: &Spot) -> u64 {
    spot.counts.unwrap_or_default().weight()
}

impl Counting {
    fn advance(&mut self, now: Moment) {
        if now < self.period_end {
            return;
        }
        let load = |(source, spots)| Load { source: Some(source), spots, session: 0 };
        self.finished = std::mem::take(&mut self.current).into_iter().map(load).collect();
        keep_heaviest(&mut self.finished, REPORTED_MAX);
        self.period_end = Some(self.period_end + PERIOD).filter(|end| now < *end).unwrap_or(now + PERIOD);
    }

    /// Unbiased Space Saving (Ting, 2018): a new place joins the lightest spot, and names it with the probability of its share.
    fn add(&mut self, source: &Source, spot: Spot) {
        let spots = match self.current.len() {
            _ if self.current.contains_key(source) => self.current.get_mut(source).expect("it was just found"),
            ..SOURCES_MAX => self.current.entry(source.clone()).or_default(),
            _ => self.current.entry(Source::default()).or_default(),
        };
        let is_same = |it: &Spot| (it.inode, &it.directory) == (spot.inode, &spot.directory);
        if spots.len() < SPOTS_MAX && !spots.iter().any(is_same) {
            return spots.push(spot);
        }
        let known = spots.iter_mut().min_by_key(|it| (!is_same(it), weight_of(it))).expect("it is not empty");
        known.counts = known.counts.zip(spot.counts).map(|(known, new)| Counts::and(known, new));
        if self.random.below(weight_of(known).max(1)) < weight_of(&spot) {
            (known.inode, known.directory) = (spot.inode, spot.directory);
        }
    }
}

impl Meter {
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn heed(&mut self, is_wanted: bool, now: Moment) {
        let (current, finished, random) = (BTreeMap::new(), Vec::new(), Random::new(0));
        let new = || Box::new(Counting { period_end: now + PERIOD, current, finished, random });
        self.0 = is_wanted.then(|| self.0.take().unwrap_or_else(new));
    }

    /// For a call that has ended.
    pub(crate) fn record(&mut self, source: &Source, spot: Spot, now: Moment) {
        if let Some(counting) = &mut self.0 {
            counting.advance(now);
            counting.add(source, spot);
        }
    }

    /// The loads of the last period, once.
    pub(super) fn report(&mut self, now: Moment) -> Vec<Load> {
        let Some(counting) = &mut self.0 else { return Vec::new() };
        counting.advance(now);
        std::mem::take(&mut counting.finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment(0);

    fn record(meter: &mut Meter, uid: u32, inode: u64) {
        let counts = Some(Counts { operations_count: 1, ..Counts::default() });
        meter.record(&Source { uid: Some(uid), ..Source::default() }, Spot { inode, directory: None, counts }, START);
    }

    #[test]
    fn a_report_is_bounded_keeps_all_sums_and_names_the_heavy_user_and_place() {
        let mut meter = Meter::default();
        record(&mut meter, 1, 1);
        meter.heed(true, START);
        for number in 0..1000 {
            record(&mut meter, 7, 5);
            record(&mut meter, 7, 1000 + u64::from(number));
            record(&mut meter, 1000 + number, 6);
        }
        assert_eq!(meter.report(START), []);
        let loads = meter.report(START + PERIOD);
        let count = |load: &Load| load.counts().operations_count;
        assert_eq!((loads.len(), loads.iter().map(count).sum::<u64>()), (REPORTED_MAX, 3000));
        assert_eq!((loads[0].source.as_ref().unwrap().uid, count(&loads[0])), (Some(7), 2000));
        assert_eq!(
            (loads[0].spots.len(), loads[0].spots[0].inode, weight_of(&loads[0].spots[0])),
            (SPOTS_MAX, 5, 1000)
        );
        assert_eq!(meter.report(START + PERIOD), []);
    }
}
