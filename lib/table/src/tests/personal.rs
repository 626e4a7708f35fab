//! Users list and restore their own entries of the trash.

use super::*;
use holdfast_proto::meta::{Link, Rename, SetAcl, SetAttr, Unlink, read_request};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Requester, Restore};

fn make(fixture: &mut Fixture, parent: u64, name: &'static str, kind: Kind, (uid, mode): (u32, u32)) -> u64 {
    let op = CreateNode { parent, name: name.into(), kind: kind.into(), uid, gid: 50, mode, ..CreateNode::default() };
    fixture.ok(Op::Create(op)).attr.unwrap().inode
}

fn remove(fixture: &mut Fixture, parent: u64, name: &'static str, directory: bool) {
    fixture.ok(Op::Unlink(Unlink { parent, name: name.into(), directory, remover: None }));
}

/// Entries 1 and 2 are `team/d/f` and `team/d` of user 7, 3 is `team/g` of user 8, and 4 is `h` of user 7.
fn deleted() -> (Fixture, u64) {
    let mut fixture = Fixture::new();
    fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
    let team = make(&mut fixture, ROOT, "team", Kind::Directory, (0, 0o775));
    let inner = make(&mut fixture, team, "d", Kind::Directory, (7, 0o700));
    for (parent, name, uid) in [(inner, "f", 7), (team, "g", 8), (ROOT, "h", 7)] {
        make(&mut fixture, parent, name, Kind::File, (uid, 0o666));
    }
    for (parent, name) in [(inner, "f"), (team, "d"), (team, "g"), (ROOT, "h")] {
        remove(&mut fixture, parent, name, name == "d");
    }
    (fixture, team)
}

fn user(top: u64, gid: u32) -> Requester {
    Requester { uid: 7, gids: vec![gid], has_unknown_groups: false, top }
}

fn query(subject: Subject, by: Requester) -> Query {
    Query { subject: Some(subject), requester: Some(by), ..Query::default() }
}

fn listed(fixture: &Fixture, by: Requester) -> String {
    let entries = fixture.table.query(&query(Subject::OwnTrash(true), by)).unwrap().trash;
    String::from_utf8(Vec::from_iter(entries.into_iter().map(|it| it.trashed.unwrap().path)).join(&b' ')).unwrap()
}

fn restore(id: u64, parent: u64, by: Requester) -> Op {
    Op::Manage(Change::Restore(Restore { id, parent, name: "back".into(), requester: Some(by) }).into())
}

#[test]
fn a_user_restores_only_own_entries_below_the_top_into_writable_directories() {
    let (mut fixture, team) = deleted();
    assert_eq!([ROOT, team].map(|top| listed(&fixture, user(top, 50))), ["team/d/f team/d h", "d/f d"]);
    let may_inspect = |inode: &u64| fixture.table.query(&query(Subject::Inspect(*inode), user(team, 50))).is_ok();
    assert_eq!(Vec::from_iter((1..=7).filter(may_inspect)), [2, 3, 4]);
    let outside = make(&mut fixture, ROOT, "open", Kind::Directory, (7, 0o777));
    fixture.refused(restore(3, team, user(team, 50)), Code::NotFound);
    fixture.refused(restore(4, team, user(team, 50)), Code::NotFound);
    fixture.refused(restore(1, outside, user(team, 50)), Code::NotPermitted);
    fixture.refused(restore(1, team, user(team, 51)), Code::NotPermitted);
    fixture.ok(restore(2, team, user(team, 50)));
    assert_eq!(listed(&fixture, user(team, 50)), "back/f");
}

#[test]
fn modes_and_acls_of_the_directories_above_hide_entries() {
    let (mut fixture, team) = deleted();
    let sees = |fixture: &Fixture| {
        let unknown = Requester { has_unknown_groups: true, ..user(ROOT, 51) };
        [user(ROOT, 50), user(ROOT, 51), unknown].map(|by| listed(fixture, by) != "h")
    };
    for (mode, expected) in [(0o711, [true; 3]), (0o710, [true, false, false]), (0o701, [false, true, false])] {
        fixture.ok(Op::SetAttr(SetAttr { inode: team, mode: Some(mode), ..SetAttr::default() }));
        assert_eq!(sees(&fixture), expected, "{mode:o}");
    }
    for (of_user, mask, expected) in [(1, 7, true), (0, 7, false), (7, 6, false)] {
        let entries =
            [(1, 7), (2, of_user), (4, 7), (16, mask), (32, 7)].map(|(tag, bits)| [tag, 0, bits, 0, 7, 0, 0, 0]);
        let value = [&[2_u8, 0, 0, 0][..], entries.as_flattened()].concat().into();
        fixture.ok(Op::SetAcl(SetAcl { inode: team, value, ..SetAcl::default() }));
        assert_eq!(sees(&fixture), [expected; 3]);
    }
}

#[test]
fn neither_a_reused_path_nor_a_former_link_leads_outside() {
    let (mut fixture, _) = deleted();
    let (name, new_name) = ("team".into(), "former".into());
    fixture.ok(Op::Rename(Rename { parent: ROOT, name, new_parent: ROOT, new_name, ..Rename::default() }));
    let team = make(&mut fixture, ROOT, "team", Kind::Directory, (7, 0o777));
    let inode = make(&mut fixture, ROOT, "lent", Kind::File, (7, 0o666));
    fixture.ok(Op::Link(Link { inode, parent: team, name: "lent".into() }));
    for parent in [team, ROOT] {
        remove(&mut fixture, parent, "lent", false);
        assert_eq!(listed(&fixture, user(team, 50)), "");
    }
}

#[test]
fn a_credential_limits_the_requester() {
    let (mut fixture, team) = deleted();
    fixture.limit(team, true);
    let root = Requester { uid: 0, ..user(team, 50) };
    for (by, code) in [(user(ROOT, 50), Code::Stale), (user(team, 0), Code::NotPermitted), (root, Code::NotPermitted)] {
        assert_eq!(fixture.may_read(&read_request::Op::Query(query(Subject::OwnTrash(true), by.clone()))), Err(code));
        fixture.refused(restore(1, team, by), code);
    }
    assert!(fixture.may_read(&read_request::Op::Query(query(Subject::Trash(true), user(team, 50)))).is_err());
    fixture.ok(restore(1, team, user(team, 50)));
}
