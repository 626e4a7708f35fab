//! Uses of files that leases do not show: references of kernels, and running programs.

use super::*;
use holdfast_proto::lease::References;
use holdfast_proto::meta::Reason;

/// Answers the census, if there is one, with those of its orphans that are bound.
fn answer(rig: &mut Rig, session: u64, bound: &[u64]) {
    obey(rig, session);
    let census =
        rig.view().leases(|leases| leases.all.census.answer(SessionId(session), &References::default(), |_| true));
    let number = census.map_or(0, |it| it.number);
    let references = Some(References { heard: number, answered: number, orphans: bound.to_vec() });
    watch(rig, session, Watch { references, ..Watch::default() });
}

/// Deletes a file that no session has a lease on.
fn delete(rig: &mut Rig, session: u64, name: &'static [u8]) -> u64 {
    let inode = rig.mutate(session, create(name, false)).attr.unwrap().inode;
    rig.mutate(session, unlink(name));
    watch(rig, session, Watch { kept: vec![Kept { inode, stamp: u64::MAX, ..Kept::default() }], ..Watch::default() });
    inode
}

/// Runs rounds of the upkeep, in which these sessions answer, and returns the remaining orphans.
fn pass(rig: &mut Rig, rounds_count: usize, answering: &[(u64, &[u64])]) -> Vec<u64> {
    for _ in 0..rounds_count {
        rig.now_ms += 500;
        rig.table.sessions().into_iter().for_each(|session| rig.attendance.renew(session, rig.now_ms));
        answering.iter().for_each(|(session, bound)| answer(rig, *session, bound));
        round(&mut Upkeep::default(), rig);
    }
    rig.table.orphans(InodeId(0), 9).into_iter().map(|orphan| orphan.0).collect()
}

#[test]
fn an_orphan_stays_while_any_kernel_refers_to_it() {
    let (mut rig, [remover, binder]) = with_sessions();
    let [bound, _] = [b"a", b"b"].map(|name| delete(&mut rig, remover, name));
    assert_eq!(pass(&mut rig, 2, &[(remover, &[]), (binder, &[bound])]), [bound]);
    assert_eq!(pass(&mut rig, 40, &[(remover, &[]), (binder, &[bound])]), [bound]);
    assert_eq!(pass(&mut rig, 5, &[(remover, &[]), (binder, &[])]), [0; 0]);
}

#[test]
fn a_mount_that_does_not_answer_delays_one_census_and_keeps_what_it_has_reported() {
    let (mut rig, [remover, binder]) = with_sessions();
    let bound = delete(&mut rig, remover, b"a");
    pass(&mut rig, 2, &[(remover, &[]), (binder, &[bound])]);
    let first = delete(&mut rig, remover, b"b");
    assert_eq!(pass(&mut rig, 19, &[(remover, &[])]), [bound, first]);
    assert_eq!(pass(&mut rig, 3, &[(remover, &[])]), [bound]);
    delete(&mut rig, remover, b"c");
    assert_eq!(pass(&mut rig, 3, &[(remover, &[])]), [bound]);
}

/// The reason of a refusal, or `None` while the open waits.
fn open(rig: &mut Rig, session: u64, op: Open, waited_ms: u64) -> Option<Reason> {
    let op = Some(read_request::Op::Open(op));
    let request = ReadRequest { incarnation: 1, session, op, caches: true, ..ReadRequest::default() };
    let waited = Waited { came_ms: rig.now_ms, tried_ms: rig.now_ms + waited_ms };
    reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), waited).map(|answer| answer.reason())
}

#[test]
fn a_running_program_and_a_writer_exclude_each_other() {
    let (mut rig, [writer, runner]) = with_sessions();
    let inode = rig.mutate(writer, create(b"f", false)).attr.unwrap().inode;
    let [writes, executes] = [true, false].map(|writes| Open { inode, writes, executes: !writes });
    assert_eq!(open(&mut rig, runner, executes, 0), Some(Reason::Unspecified));
    assert_eq!(open(&mut rig, writer, writes, 300), None, "the runner's cache is recalled first");
    let done = watch(&mut rig, runner, Watch::default()).iter().map(|recall| recall.stamp).collect();
    watch(&mut rig, runner, Watch { done, programs: vec![inode], ..Watch::default() });
    assert_eq!([0, 300].map(|ms| open(&mut rig, writer, writes, ms)), [None, Some(Reason::TextBusy)]);
    obey(&mut rig, runner);
    assert_eq!(open(&mut rig, writer, writes, 0), Some(Reason::Unspecified));
    assert_eq!([0, 300].map(|ms| open(&mut rig, runner, executes, ms)), [None, Some(Reason::TextBusy)]);
}
