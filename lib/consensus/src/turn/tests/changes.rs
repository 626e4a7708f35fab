//! Members that change, record by record.

use super::*;
use crate::config::ELECTION_TICKS;
use crate::members::Plan;
use holdfast_common::ReplicaId;

const GROUP: RaftGroupId = RaftGroupId(6);

fn plan(number: u64, voters: &[u64]) -> Input<u64, u64> {
    let voters: Vec<ReplicaId> = voters.iter().copied().map(ReplicaId).collect();
    Input::Advice(GROUP, Advice::Want(Plan::new(number, &voters)))
}

/// A leader without others.
fn alone() -> Core {
    let mut one = core(1);
    one.create(GROUP, &voters(1)).unwrap();
    turn(&mut one, 0, vec![]);
    turn(&mut one, 0, vec![Input::Tick]);
    assert_eq!((role(&one), lease(&one)), (Role::Leader, u64::MAX));
    one
}

fn lease(core: &Core) -> u64 {
    core.status(GROUP).unwrap().1
}

#[test]
fn the_only_voter_has_a_lease_that_ends_as_soon_as_it_proposes_to_be_one_of_several() {
    let mut one = alone();
    one.step(TICK_NS, vec![plan(1, &[1, 2]), Input::Tick]);
    assert!(lease(&one) < u64::MAX, "{}", lease(&one));
}

/// Wherever a crash cuts the log off: a replica that has the entry of a change knows that everything before it was committed.
#[test]
fn the_entry_of_a_change_is_written_behind_the_commit_of_what_was_before_it() {
    let mut one = alone();
    let propose = Input::Propose { group: GROUP, command: Bytes::from_static(b"before"), ticket: 1, frees: false };
    let records = one.step(TICK_NS, vec![propose, plan(1, &[1, 2]), Input::Tick]).records;
    let changes = records.iter().position(|record| match record {
        Record::Entries(_, entries) => entries.first().is_some_and(|entry| entry.kind != 0),
        _ => false,
    });
    let before = changes.and_then(|position| records.get(position.checked_sub(1)?));
    assert!(matches!(before, Some(Record::Hard(GROUP, _))), "{records:?}");
}

#[test]
fn members_are_told_when_a_restart_would_find_them() {
    let mut one = alone();
    let learners = |core: &Core| core.status(GROUP).unwrap().0.members.learners.clone();
    let mut effects = one.step(TICK_NS, vec![plan(1, &[1, 2]), Input::Tick]);
    while !effects.records.is_empty() {
        let is_applied = !one.groups.load(GROUP).unwrap().members().learners.is_empty();
        assert!(!is_applied || learners(&one).is_empty(), "it is applied, and not durable yet");
        effects = persist(&mut one, effects.records);
    }
    assert_eq!(learners(&one), [ReplicaId(2)]);
}

/// Each large entry stalls the connection, until it is opened again (seed 2027011425).
#[test]
fn a_leader_that_is_cut_off_yields_to_a_follower_that_it_hears_only_now_and_then() {
    let (mut one, mut two, mut now) = pair();
    turn(&mut one, now, vec![Input::Advice(GROUP, Advice::Yield(NodeId(2)))]);
    for tick in 1..=36 {
        now += TICK_NS;
        let mut out = turn(&mut one, now, vec![Input::Tick]);
        for _ in (0..4).filter(|_| tick % 10 >= 8) {
            let answers = turn(&mut two, now, from(1, out.messages, 2));
            out = turn(&mut one, now, from(2, answers.messages, 1));
        }
    }
    assert_eq!(two.status(GROUP).unwrap().0.role, Role::Leader);
}

/// Large entries keep the connection to the follower with the longest log stalled (seed 2027042819).
#[test]
fn a_leader_that_is_cut_off_yields_through_the_follower_that_it_reaches() {
    let (one, two, mut now) = pair();
    let mut cores = [one, two, core(3)];
    cores[2].create(GROUP, &voters(3)).unwrap();
    let mut waiting: [Vec<_>; 3] = Default::default();
    let mut pass = |ticks, mut input: Option<_>, unreached| {
        for _ in 0..ticks {
            now += TICK_NS;
            waiting[0].extend(input.take().into_iter().chain([Input::Tick]));
            for (sender, node) in (0..8).flat_map(|_| (0..3).zip(1..)) {
                let out = turn(&mut cores[sender], now, std::mem::take(&mut waiting[sender]));
                for (receiver, to) in (0..3).zip(1..).filter(|(_, to)| (node, *to) != (1, unreached)) {
                    waiting[receiver].extend(from(node, out.messages.clone(), to));
                }
            }
        }
        cores.each_ref().map(role)
    };
    pass(10, None, 0);
    pass(2, Some(Input::Propose { group: GROUP, command: Bytes::from_static(b"x"), ticket: 1, frees: false }), 3);
    let roles = pass(ELECTION_TICKS + 3, Some(Input::Advice(GROUP, Advice::Yield(NodeId(2)))), 2);
    assert!(roles[1..].contains(&Role::Leader), "{roles:?}");
}
