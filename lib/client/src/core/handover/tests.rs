//! Upgrades and crashes at moments that the simulation cannot choose.

use crate::core::asyncdirs::tests::{LOST, with_deferred_file};
use crate::core::effects::HandoverStep;
use crate::core::formats::records::{Record, Records};
use crate::core::recalls::tests::{FILE, attached, renew, watch_of};
use crate::core::tests::bench::{BOTH, Bench, mutate_says, settings};
use crate::core::{Call, Input, Key, Sabotage, Settings};
use crate::kernel::Invalidation;
use holdfast_common::InodeId;
use holdfast_proto::lease::{Recall, RecallKind};
use holdfast_proto::meta::{Code, ReadResponse};
use std::time::Duration;

impl Bench {
    /// Every step of every test of the core must record all that it changes (R32).
    pub(crate) fn record(&mut self, records: Vec<(Key, Option<Record>)>) {
        write_records(&mut self.ledger, &records);
        self.records.extend(records);
        if self.core.handover.is_recording {
            let wanted = self.core.keys().into_iter().filter_map(|key| Some((key, self.core.record(key)?)));
            assert_eq!(self.ledger, wanted.collect());
        }
    }
}

fn write_records(ledger: &mut Records, records: &[(Key, Option<Record>)]) {
    for (key, record) in records {
        ledger.remove(key);
        ledger.extend(record.map(|record| (*key, record)));
    }
}

fn standby(ledger: &Records) -> Bench {
    let mut bench = Bench::with(Settings { is_standby: true, ..settings() });
    assert_eq!(bench.session, 0, "a standby opens no session");
    (bench.session, bench.ledger) = (100, ledger.clone());
    bench.records.clear();
    bench
}

pub(crate) fn recovered(ledger: &Records) -> Bench {
    let mut bench = standby(ledger);
    bench.core.recover(bench.now, ledger);
    bench.step(Input::Tick);
    bench
}

pub(crate) fn upgraded(old: &mut Bench) -> Bench {
    let op = old.begin(Call::Handover(HandoverStep::Suspend));
    assert_eq!(old.done(op), Some(Ok(())));
    let mut new = standby(&old.ledger);
    new.core.learn_features(&ReadResponse { gives_leases: old.core.recalls.has_leases(), ..ReadResponse::default() });
    new.core.resume(new.now, old.core.save(), &old.ledger);
    new.step(Input::Tick);
    assert!(new.sends.is_empty() && new.invalidations.is_empty() && new.records.is_empty());
    new.step(Input::Activate);
    assert_eq!(new.ledger, old.ledger);
    new
}

/// The ledger after each of the writes.
fn crash_points(before: &Records, bench: &Bench) -> Vec<Records> {
    let after = |count| {
        let mut ledger = before.clone();
        write_records(&mut ledger, &bench.records[..count]);
        ledger
    };
    (0..=bench.records.len()).map(after).collect()
}

#[test]
fn no_crash_within_a_step_or_within_the_recovery_hides_a_loss() {
    let (mut bench, shared, new) = with_deferred_file();
    bench.write(shared, 0, 1);
    let before = bench.ledger.clone();
    bench.records.clear();
    bench.later(Duration::from_millis(200));
    let batch = bench.take("Batch");
    bench.mutated(&batch, mutate_says(Code::SessionExpired));
    for first in crash_points(&before, &bench) {
        for second in crash_points(&first, &recovered(&first)) {
            let mut last = recovered(&second);
            let syncs = [
                last.begin(Call::Sync),
                last.begin(Call::SyncDirectory(InodeId::ROOT)),
                last.fsync(new),
                last.fsync(new),
            ];
            assert_eq!(syncs.map(|op| last.done(op)), [LOST; 4], "{second:?}");
            let syncs = [last.fsync(shared), last.fsync(shared)];
            assert_eq!(syncs.map(|op| last.done(op).unwrap().is_ok()), [false, true], "{second:?}");
            assert!(recovered(&last.ledger).core.may_have_reported(None));
        }
    }
}

#[test]
fn a_suspension_waits_for_a_fresh_lease() {
    let mut bench = Bench::mounted();
    bench.held = vec!["KeepAlive"];
    bench.later(Duration::from_secs(7));
    let op = bench.begin(Call::Handover(HandoverStep::Suspend));
    assert_eq!(bench.done(op), None);
    bench.held.clear();
    bench.step(Input::Tick);
    assert_eq!(bench.done(op), Some(Ok(())));
}

#[test]
fn a_recovery_invalidates_pages_only_when_the_kernel_is_connected() {
    let mut bench = recovered(&attached(Sabotage::None).0.ledger);
    assert_eq!(bench.invalidations, []);
    bench.step(Input::Activate);
    assert_eq!(bench.invalidations, [((FILE, 0), Invalidation::Pages(FILE))]);
}

#[test]
fn successors_finish_a_recall_and_repeat_its_unanswered_acknowledgement() {
    let (mut first, _) = attached(Sabotage::None);
    renew(&mut first, vec![Recall { inode: FILE.0, stamp: 6, kind: RecallKind::Pages.into(), ..Recall::default() }]);
    let mut second = upgraded(&mut first);
    assert!(renew(&mut second, Vec::new()).is_empty());
    let (key, what) = second.invalidations.remove(0);
    assert_eq!(what, Invalidation::Pages(FILE));
    second.step(Input::Invalidated(key));
    let third = upgraded(&mut second);
    let [lost, repeated] = [&second, &third].map(|bench| bench.sends.iter().filter_map(watch_of).next_back().unwrap());
    assert_eq!((&lost.done, &repeated.done, repeated.heard), (&vec![6], &vec![6], 6));
    assert!(repeated.number > lost.number);
}

#[test]
fn a_suspension_waits_for_the_commit_and_holds_later_calls_back() {
    let mut bench = Bench::mounted();
    let handle = bench.open(FILE.0, BOTH);
    bench.written(handle, 0, 5000);
    let suspension = bench.begin(Call::Handover(HandoverStep::Suspend));
    bench.store_all();
    assert_eq!(bench.done(suspension), None);
    bench.settle();
    assert_eq!(bench.done(suspension), Some(Ok(())));
    bench.held.push("KeepAlive");
    let write = bench.write(handle, 0, 1);
    bench.later(Duration::from_secs(5));
    assert_eq!((bench.done(write), bench.sends.len()), (None, 0));
    bench.step(Input::Activate);
    assert_eq!((bench.done(write), bench.count("KeepAlive")), (Some(Ok(())), 1));
}
