//! Raft groups that nobody needs (R27).

use super::*;

const GROUP: RaftGroupId = RaftGroupId(6);

/// A leader and a follower that sleep, the time, and what the leader said last.
fn asleep() -> (Core, Core, u64) {
    let (mut one, mut two, mut now) = pair();
    // Until the follower has answered all that was said.
    for _ in 0..3 {
        now += TICK_NS;
        let out = turn(&mut one, now, vec![Input::Tick]);
        let answers = turn(&mut two, now, from(1, out.messages, 2));
        turn(&mut one, now, from(2, answers.messages, 1));
    }
    let index = one.status(GROUP).unwrap().0.applied;
    turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(index, Vec::new()))]);
    assert!(!one.status(GROUP).unwrap().0.is_asleep, "the third is behind, and nobody says that it is absent");
    let out = turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(index, vec![NodeId(3)]))]);
    let answers = turn(&mut two, now, from(1, out.messages, 2));
    turn(&mut one, now, from(2, answers.messages, 1));
    assert!(is_asleep(&one) && is_asleep(&two), "{:?} {:?}", one.status(GROUP), two.status(GROUP));
    (one, two, now)
}

fn is_asleep(core: &Core) -> bool {
    core.status(GROUP).unwrap().0.is_asleep
}

fn ticks(core: &mut Core, now: &mut u64, count: usize) -> Vec<Effects<u64, u64>> {
    let tick = |_| {
        *now += TICK_NS;
        turn(core, *now, vec![Input::Tick])
    };
    (0..count).map(tick).collect()
}

#[test]
fn a_group_that_sleeps_says_nothing_and_the_first_read_wakes_it_by_a_round() {
    let (mut one, mut two, mut now) = asleep();
    for core in [&mut one, &mut two] {
        let silent = |out: &Effects<u64, u64>| out.messages.is_empty() && out.touched.is_empty();
        assert!(ticks(core, &mut now, 100).iter().all(silent), "time passes for a replica that sleeps");
    }
    let out = turn(&mut one, now, vec![Input::Read { group: GROUP, ticket: 5 }]);
    assert!(out.reads.is_empty() && !is_asleep(&one), "it has no lease any more");
    let answers = turn(&mut two, now, from(1, out.messages, 2));
    assert!(!is_asleep(&two));
    let out = turn(&mut one, now, from(2, answers.messages, 1));
    assert_eq!(out.reads.len(), 1);
}

#[test]
fn nobody_sleeps_who_lacks_something_or_has_something_to_do() {
    let (mut one, mut two, now) = pair();
    let index = one.status(GROUP).unwrap().0.applied;
    let propose = Input::Propose { group: GROUP, command: Bytes::from_static(b"x"), ticket: 1, frees: false };
    let out = turn(&mut one, now, vec![propose]);
    turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(index, vec![NodeId(3)]))]);
    assert!(!is_asleep(&one), "an entry is not agreed on yet");
    let answers = turn(&mut two, now, from(1, out.messages, 2));
    turn(&mut one, now, from(2, answers.messages, 1));
    turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(index, vec![NodeId(3)]))]);
    assert!(!is_asleep(&one), "an entry has come since");
}

#[test]
fn a_follower_that_is_woken_knocks_and_asks_for_votes_if_its_leader_has_died() {
    let (mut one, mut two, mut now) = asleep();
    now += 50 * TICK_NS;
    let out = turn(&mut two, now, vec![Input::Advice(GROUP, Advice::Wake)]);
    let knock = from(2, out.messages, 1);
    assert_eq!(knock.len(), 1);
    // It lives: the follower hears it, and stays one.
    let beat = turn(&mut one, now, knock).messages;
    assert!(!is_asleep(&one) && !beat.is_empty());
    let (mut other, mut later) = (asleep().1, now);
    assert_eq!(role(&other), Role::Follower);
    turn(&mut other, later, vec![Input::Advice(GROUP, Advice::Wake)]);
    let asks = ticks(&mut other, &mut later, ELECTION_TICKS);
    assert!(asks.iter().any(|out| out.messages.contains_key(&NodeId(3))), "it asks before a whole election timeout");
}

#[test]
fn a_promise_not_to_vote_outlives_a_short_sleep() {
    let (mut one, mut two, now) = asleep();
    let lease = one.status(GROUP).unwrap().1;
    assert!(lease > now);
    // Woken at once, it must be as patient as if it had not slept.
    let mut later = now;
    turn(&mut two, later, vec![Input::Advice(GROUP, Advice::Wake)]);
    let until = usize::try_from((lease - now) / TICK_NS).unwrap();
    let asks = |out: &Effects<u64, u64>| out.messages.contains_key(&NodeId(3));
    assert!(!ticks(&mut two, &mut later, until).iter().any(asks));
    assert!(turn(&mut one, now, vec![Input::Read { group: GROUP, ticket: 1 }]).reads.len() == 1);
}

fn is_loaded(core: &Core) -> bool {
    core.groups.loaded().any(|(group, _)| group == GROUP)
}

#[test]
fn an_unloaded_group_keeps_its_status_and_commits_in_the_same_term() {
    let (mut one, mut two, mut now) = asleep();
    for core in [&mut one, &mut two] {
        let before = core.status(GROUP);
        ticks(core, &mut now, 1);
        assert!(!is_loaded(core));
        assert_eq!(core.status(GROUP), before);
    }
    let before = one.status(GROUP).unwrap().0;
    let propose = Input::Propose { group: GROUP, command: vec![7; 4096].into(), ticket: 1, frees: false };
    let out = turn(&mut one, now, vec![propose]);
    let answers = turn(&mut two, now, from(1, out.messages, 2));
    turn(&mut one, now, from(2, answers.messages, 1));
    let after = one.status(GROUP).unwrap().0;
    assert_eq!((after.term, after.applied), (before.term, before.applied.next()));

    turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(after.applied, vec![NodeId(3)]))]);
    let mark = one.step(now, vec![Input::Tick]).freezes.pop().expect("a long log is replaced by a snapshot").mark;
    assert!(is_loaded(&one));
    turn(&mut one, now, vec![Input::SnapshotWritten { group: GROUP, mark, ok: true }]);
    ticks(&mut one, &mut now, 1);
    assert!(!is_loaded(&one));
    assert_eq!(one.snapshots(), [(GROUP, mark)]);
}

#[test]
fn an_answer_from_before_the_unloading_gives_no_lease() {
    let (mut one, mut two, mut now) = asleep();
    let mut late = Vec::new();
    for ticket in 0..2 {
        ticks(&mut one, &mut now, 50);
        assert!(!is_loaded(&one));
        let out = turn(&mut one, now, vec![Input::Read { group: GROUP, ticket }]);
        assert!(turn(&mut one, now, late).reads.is_empty());
        let answers = turn(&mut two, now, from(1, out.messages, 2)).messages;
        late = from(2, answers.clone(), 1);
        assert_eq!(turn(&mut one, now, from(2, answers, 1)).reads.len(), 1);
        let index = one.status(GROUP).unwrap().0.applied;
        turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Rest(index, vec![NodeId(3)]))]);
    }
}

#[test]
fn after_a_restart_many_groups_start_in_turns_and_a_needed_one_starts_at_once() {
    let replayed = |id| {
        let (hard, snapshot, members) =
            (HardState::default(), SnapshotMark::default(), Founding::of(&[NodeId(1)]).members());
        let state = GroupState { hard, snapshot, installed: false, earlier_count: 0, members };
        (RaftGroupId(id), Replayed { state, before: (LogIndex::ZERO, Term::ZERO), entries: Vec::new(), damage: None })
    };
    let last = replicas::AWAKE_MAX as u64 + 20;
    let mut core: Core = NodeCore::new(options(1), (1..=last).map(replayed).collect(), 1);
    assert_eq!(core.groups.loaded().count(), replicas::AWAKE_MAX);
    turn(&mut core, 0, vec![Input::Advice(RaftGroupId(last), Advice::Wake)]);
    assert_eq!(core.groups.awake.len(), replicas::AWAKE_MAX + 1);
    let small: Core = NodeCore::new(options(1), [replayed(1)].into(), 1);
    assert_eq!((core.tick_percent(), small.tick_percent()), (250, 100));
    ticks(&mut core, &mut 0, 4 * ELECTION_TICKS);
    assert!((1..=last).all(|id| core.status(RaftGroupId(id)).unwrap().0.role == Role::Leader));
}
