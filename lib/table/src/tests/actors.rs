//! Actors in the feed and the trash, and the S3 events of files.

use super::{Fixture, ROOT, chunk, create, file_commit};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Commit, FileCommit, Kind, OpenSession, Rename, SessionKind, Unlink};
use holdfast_proto::volume::Policy;
use holdfast_proto::volume::manage::Change;

fn run_as(fixture: &mut Fixture, uid: u32, op: Op) {
    let mut command = fixture.next_command(op);
    command.mutation.as_mut().unwrap().uid = Some(uid);
    assert_eq!(fixture.table.apply(&command).unwrap().code(), Code::Ok);
}

fn unlink(name: &'static str) -> Op {
    Op::Unlink(Unlink { parent: ROOT, name: name.into(), ..Unlink::default() })
}

#[test]
fn actors_are_recorded_from_level_23_and_kept_in_a_checkpoint() {
    for (level, in_feed, in_trash) in [(22, vec![], vec![]), (23, vec![7, 8, 9], vec![9])] {
        let mut fixture = Fixture::at_level(level, 0);
        let inode = fixture.create(ROOT, b"f", Kind::File);
        fixture.set_policy(Policy { trash_s: 60, has_feed: true, ..Policy::default() });
        run_as(&mut fixture, 7, create(ROOT, b"d", Kind::Directory));
        let id = fixture.reserve_chunk();
        fixture.commit_one(chunk(id, 4096), FileCommit { uid: Some(8), ..file_commit(inode, 0, 4096, id) });
        run_as(&mut fixture, 9, unlink("f"));
        fixture.table.assert_paged_reloads();
        let loaded = crate::Table::restore(&mut super::persistence::image(&fixture.table).as_slice()).unwrap();
        assert_eq!(loaded.trash, fixture.table.trash);
        assert_eq!(Vec::from_iter(loaded.events_after(0).filter_map(|it| it.actor?.uid)), in_feed);
        assert_eq!(Vec::from_iter(loaded.trash.entries_from(0).filter_map(|it| it.actor?.uid)), in_trash);
    }
}

#[test]
fn the_files_of_a_mount_raise_events_when_they_are_closed_but_not_those_of_a_gateway() {
    let events = ["ObjectCreated:Put f", "ObjectRemoved:Delete f", "ObjectCreated:Put g", "ObjectRemoved:Delete g"];
    for (kind, expected) in [(SessionKind::Mount, &events[..]), (SessionKind::S3, &[])] {
        let mut fixture = Fixture::new();
        let opening = OpenSession { client_key: "other".into(), kind: kind.into(), ..OpenSession::default() };
        fixture.session = fixture.lead(Op::OpenSession(opening)).session;
        fixture.set_policy(Policy { raises_events: Some(true), ..Policy::default() });
        // As an earlier release would, which does not know the setting.
        fixture.set_policy(Policy::default());
        let closed = vec![fixture.create(ROOT, b"f", Kind::File), u64::MAX];
        fixture.ok(Op::Commit(Commit { closed, ..Commit::default() }));
        let (name, new_name) = ("f".into(), "g".into());
        fixture.ok(Op::Rename(Rename { parent: ROOT, name, new_parent: ROOT, new_name, ..Rename::default() }));
        fixture.ok(unlink("g"));
        let raised =
            fixture.table.events_after(0).filter_map(|it| it.object).map(|it| format!("{} {}", it.name, it.key));
        assert_eq!(Vec::from_iter(raised), expected);
    }
}

#[test]
fn events_of_files_cannot_be_turned_on_while_a_replica_may_not_know_them() {
    let set = |is_on| Op::Manage(Change::SetPolicy(Policy { raises_events: Some(is_on), ..Policy::default() }).into());
    let verdicts = [true, false].map(|is_on| Fixture::at_level(22, 0).table.check_level(&set(is_on)));
    assert_eq!(verdicts, [Err(Code::NotSupported), Ok(())]);
}
