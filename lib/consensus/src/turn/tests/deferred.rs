//! A follower applies commands in batches.

use super::*;
use crate::core::deferred::{DEFERRED_BYTES_MAX, DEFERRED_ENTRIES_MAX};

fn applied_count(effects: &Effects<u64, u64>) -> usize {
    effects.applies.iter().map(|apply| apply.commands.len()).sum()
}

/// Commits one command, and returns how many the follower applied meanwhile.
fn commit((leader, follower, now): &mut (Core, Core, u64), length_bytes: usize) -> usize {
    let command = vec![1; length_bytes].into();
    let sent = turn(leader, *now, vec![Input::Propose { group: RaftGroupId(6), command, ticket: 1, frees: false }]);
    let appends = from(1, sent.messages, 2);
    assert_eq!(appends.len(), 1);
    let followed = turn(follower, *now, appends);
    let count = applied_count(&followed);
    let committed = turn(leader, *now, from(2, followed.messages, 1));
    assert_eq!(applied_count(&committed), 1, "a leader defers nothing");
    assert!(committed.messages.is_empty(), "a commit costs one append and one acknowledgement");
    count
}

#[test]
fn a_follower_applies_a_batch_when_it_is_full() {
    let mut group = pair();
    (0..DEFERRED_ENTRIES_MAX).for_each(|_| assert_eq!(commit(&mut group, 1), 0));
    assert_eq!(commit(&mut group, DEFERRED_BYTES_MAX), DEFERRED_ENTRIES_MAX);
    assert_eq!(commit(&mut group, 1), 1);
}

#[test]
fn a_follower_applies_the_rest_at_its_next_tick() {
    let mut group = pair();
    (0..4).for_each(|_| assert_eq!(commit(&mut group, 1), 0));
    let (_, mut follower, now) = group;
    assert_eq!(follower.unapplied(RaftGroupId(6)).unwrap().commands.len(), 4);
    assert_eq!(applied_count(&turn(&mut follower, now, vec![Input::Tick])), 3);
}
