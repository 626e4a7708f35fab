use super::*;
use holdfast_common::Random;

/// Interleaving: a raise is asked for, a commit is applied behind it and answered before it.
#[test]
fn a_commit_that_overtakes_a_raise_leaves_no_reservation_that_is_not_there() {
    let mut quota = Quota { limited: true, reserved_bytes: 100, charged_bytes: 100, ..Quota::default() };
    let before = quota.flushed_bytes;
    quota.flush(60);
    quota.raised(150, before);
    assert_eq!((quota.charged_bytes, quota.reserved_bytes), (40, 90));
}

/// Random interleavings of raises, commits and returns with a table that holds the reservation: no commit ever needs more
/// than the table holds for the session.
#[test]
fn what_is_admitted_is_always_covered_by_the_tables_reservation() {
    struct Raise {
        bytes: u64,
        flushed_before: u64,
        executed: bool,
    }
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let (mut quota, mut table) = (Quota::new(true), 0);
        let mut dirty: Vec<u64> = Vec::new();
        // Commits on their way, and whether the table has executed them.
        let mut commits: Vec<(u64, bool)> = Vec::new();
        let mut raise: Option<Raise> = None;
        let mut committed = 0;
        for _ in 0..400 {
            match random.below(7) {
                0..=1 => {
                    let bytes = random.below(50) + 1;
                    if quota.fits(bytes) {
                        quota.charge(bytes, Moment(0));
                        dirty.push(bytes);
                    } else if raise.is_none() {
                        let (bytes, flushed_before) = (quota.charged_bytes() + bytes + 20, quota.flushed_bytes);
                        raise = Some(Raise { bytes, flushed_before, executed: false });
                    }
                }
                2 => commits.extend(dirty.pop().map(|bytes| (bytes, false))),
                3 => {
                    if let Some((bytes, executed)) = commits.iter_mut().find(|(_, executed)| !executed) {
                        assert!(*bytes <= table, "seed {seed}: {bytes} of {table} bytes");
                        (table, *executed) = (table - *bytes, true);
                        committed += 1;
                    }
                }
                4 => {
                    if let Some(at) = commits.iter().position(|(_, executed)| *executed) {
                        quota.flush(commits.swap_remove(at).0);
                    }
                }
                5 => match raise.take() {
                    Some(asked) if asked.executed && asked.bytes == 0 => {}
                    Some(asked) if asked.executed => quota.raised(asked.bytes, asked.flushed_before),
                    Some(asked) => {
                        table = asked.bytes;
                        raise = Some(Raise { executed: true, ..asked });
                    }
                    None if quota.take_unused() => {
                        raise = Some(Raise { bytes: 0, flushed_before: 0, executed: false });
                    }
                    None => {}
                },
                _ => {}
            }
        }
        assert!(committed > 3, "seed {seed}: {committed} commits");
    }
}

#[test]
fn without_a_limit_nothing_is_reserved_nor_given_back() {
    let mut quota = Quota::new(false);
    assert!(quota.fits(u64::MAX) && !quota.take_unused());
    let mut limited = Quota::new(true);
    assert!(limited.fits(0) && !limited.fits(1) && !limited.take_unused(), "the table holds nothing for it");
    limited.raised(10, 0);
    limited.charge(4, Moment(0));
    assert!(limited.fits(6) && !limited.fits(7) && !limited.take_unused());
    limited.flush(4);
    assert!(limited.fits(6) && !limited.fits(7), "a commit consumes what it was charged");
    assert!(limited.take_unused() && !limited.take_unused() && !limited.fits(1));
}

#[test]
fn slow_round_trips_do_not_bring_the_slack_back_after_a_recall() {
    let (mut quota, later) = (Quota::new(true), Moment(0) + 10 * SCARCITY);
    quota.recall(Moment(0));
    for _ in 0..EXACT_RAISES {
        assert_eq!(quota.slack_bytes(1, later), 0);
        quota.raised(1, 0);
    }
    assert!(quota.slack_bytes(1, later) > 0);
}
