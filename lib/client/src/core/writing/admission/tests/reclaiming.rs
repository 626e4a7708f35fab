//! Recalled reservations, and calls that wait for those of others.

use super::{asked_bytes, limited, map, refused_twice};
use crate::Error;
use crate::core::tests::bench::{BOTH, Bench, grants, mutate_says, number_of};
use crate::core::{Call, Input};
use holdfast_proto::meta::{Code, FsStat, MutateResponse, ReadResponse, mutation};
use holdfast_proto::volume::Rules;
use std::time::Duration;

const PAGE: u64 = 4096;
const PAUSE: Duration = Duration::from_millis(500);

fn reclaiming() -> MutateResponse {
    MutateResponse { is_reclaiming: true, ..mutate_says(Code::Quota) }
}

/// Grants the pending request, and returns its bytes.
fn grant(bench: &mut Bench) -> u64 {
    let request = bench.take("ReserveQuota");
    bench.mutated(&request, MutateResponse { reserved_bytes: asked_bytes(&request), ..MutateResponse::default() });
    asked_bytes(&request)
}

#[test]
fn a_recalled_reservation_is_returned_after_its_commit_and_the_next_has_no_slack() {
    let mut bench = Bench::with(limited());
    let handle = bench.open(5, BOTH);
    let first = bench.write(handle, 0, 10);
    grant(&mut bench);
    bench.core.admission.quotas.recall(&[], bench.now);
    let second = bench.write(handle, PAGE, 10);
    assert_eq!((bench.done(first), bench.done(second)), (Some(Ok(())), None));
    assert_eq!((bench.puts.len(), bench.count("ReserveQuota")), (1, 0));
    bench.settle();
    assert_eq!([grant(&mut bench), grant(&mut bench)], [0, PAGE]);
    assert_eq!((bench.done(second), bench.puts.len()), (Some(Ok(())), 1));
    bench.settle();
    assert_eq!(grant(&mut bench), 0);
}

#[test]
fn no_write_uses_what_was_reserved_before_a_barrier() {
    let (mut bench, payer) = (Bench::mounted(), bytes::Bytes::from_static(&[1; 8]));
    for (barrier, is_answered_late) in [(1, false), (2, true)] {
        let answer = |bench: &mut Bench| bench.core.admission.quotas.end_raise(&payer, Some(9 * PAGE), 0);
        bench.core.admission.quotas.begin_raise(&payer, PAGE, 8 * PAGE);
        if !is_answered_late {
            answer(&mut bench);
            assert!(bench.core.admission.quotas.of(&payer).fits(PAGE));
        }
        bench.core.apply_rules(Rules { barrier, has_quotas: true, ..Rules::default() });
        if is_answered_late {
            answer(&mut bench);
        }
        assert!(!bench.core.admission.quotas.of(&payer).fits(PAGE));
    }
}

#[test]
fn a_write_asks_again_while_quota_is_reclaimed_but_not_forever() {
    for (refusals_count, outcome) in [(60, Ok(())), (61, Err(Error::Quota))] {
        let mut bench = Bench::with(limited());
        let (_, op) = refused_twice(&mut bench);
        for attempt in 0..61 {
            assert_eq!(bench.done(op), None);
            let question = bench.take("ReadMap");
            bench.read(&question, ReadResponse { map: map(0, 5 * PAGE, &[]), ..ReadResponse::default() });
            if attempt < refusals_count {
                let request = bench.take("ReserveQuota");
                bench.mutated(&request, reclaiming());
                assert_eq!(bench.count("ReadMap"), 0, "it pauses");
                bench.later(PAUSE);
            } else {
                grant(&mut bench);
            }
        }
        assert_eq!(bench.done(op), Some(outcome));
    }
}

#[test]
fn another_change_is_repeated_under_a_new_number() {
    let mut bench = Bench::mounted();
    let op = bench.begin(Call::Mutate(mutation::Op::Link(Default::default())));
    let first = bench.sends.pop().unwrap();
    bench.mutated(&first, reclaiming());
    assert!(bench.done(op).is_none() && bench.sends.is_empty());
    bench.later(PAUSE);
    let second = bench.sends.pop().unwrap();
    assert!(number_of(&second) > number_of(&first));
    bench.mutated(&second, mutate_says(Code::Quota));
    assert_eq!(bench.done(op).unwrap().unwrap_err().errno(), libc::EDQUOT);
}

/// Answers all requests for space as recalling disks do. Returns what the last one wanted of a disk.
fn recall_space(bench: &mut Bench, granted_bytes: u64, free_bytes: u64) -> u64 {
    let mut wanted_bytes = 0;
    while let Some(reserve) = bench.reserves.pop() {
        wanted_bytes = grants(&reserve, u64::MAX)[0].1.granted_bytes;
        let mut granted = grants(&reserve, granted_bytes);
        granted.iter_mut().for_each(|(_, it)| (it.is_recalling, it.file_system_free_bytes) = (true, free_bytes));
        bench.step(Input::Granted(granted));
    }
    wanted_bytes
}

#[test]
fn a_small_writer_lowers_its_reservation_on_recalling_disks_at_once() {
    let mut bench = Bench::mounted();
    bench.free_bytes = None;
    let handle = bench.open(5, BOTH);
    let op = bench.write(handle, 0, 10);
    assert!((1..128 << 10).contains(&recall_space(&mut bench, 1 << 30, 1 << 30)));
    assert_eq!(bench.done(op), Some(Ok(())));
}

#[test]
fn a_write_waits_for_space_that_is_only_reserved() {
    for (granted_bytes, free_bytes, outcome) in [(1 << 30, 1 << 30, Ok(())), (0, 0, Err(Error::NoSpace))] {
        let mut bench = Bench::mounted();
        bench.free_bytes = None;
        let handle = bench.open(5, BOTH);
        let op = bench.write(handle, 0, 10);
        recall_space(&mut bench, 0, 1 << 30);
        assert_eq!(bench.done(op), None);
        bench.later(PAUSE);
        recall_space(&mut bench, granted_bytes, free_bytes);
        assert_eq!(bench.done(op), Some(outcome));
    }
}

#[test]
fn a_write_waits_for_deleted_data_that_would_make_space_for_it() {
    for (freeing_bytes, outcome) in [(PAGE, Ok(())), (PAGE - 1, Err(Error::NoSpace))] {
        let mut bench = Bench::mounted();
        (bench.free_bytes, bench.held) = (Some(0), vec!["Freeing"]);
        let handle = bench.open(5, BOTH);
        let op = bench.write(handle, 0, 4096);
        let (question, stat) = (bench.take("Freeing"), Some(FsStat { freeing_bytes, ..FsStat::default() }));
        bench.read(&question, ReadResponse { stat, ..ReadResponse::default() });
        (bench.free_bytes, bench.held) = (Some(1 << 30), Vec::new());
        bench.later(PAUSE);
        assert_eq!(bench.done(op), Some(outcome));
    }
}
