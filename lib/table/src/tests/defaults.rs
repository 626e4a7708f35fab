//! The default quota of users, and the quota of a restored directory.

use super::storage::assert_survives_a_checkpoint;
use super::*;
use crate::state::COUNTED;
use holdfast_proto::meta::{SetAttr, Unlink};
use holdfast_proto::volume::{Account, AccountKind, Quota, Restore};

fn account(kind: AccountKind, id: u64) -> Account {
    Account { kind: kind.into(), id }
}

fn limit(kind: AccountKind, id: u64, limit_inodes: u64) -> Change {
    Change::SetQuota(Quota { account: Some(account(kind, id)), limit_inodes, ..Quota::default() })
}

fn create_as(uid: u32, number: u64) -> Op {
    let Op::Create(op) = create(ROOT, b"", Kind::File) else { unreachable!() };
    Op::Create(CreateNode { uid, name: number.to_string().into(), ..op })
}

impl Fixture {
    /// The user, the inodes and the limit of each user's account.
    fn users(&self) -> Vec<(u64, u64, u64)> {
        let all = self.table.quotas.accounts_from(0).map(|(_, it)| (it.account.unwrap(), it));
        let users = all.filter(|(account, _)| account.kind() == AccountKind::User);
        users.map(|(account, it)| (account.id, it.used_inodes, it.limit_inodes)).collect()
    }
}

/// Each entry is followed by a check of all usage.
#[test]
fn the_default_is_counted_right_while_files_change_their_owners() {
    let mut fixture = Fixture::new();
    fixture.table.pieces_max.0 = 3;
    let files = Vec::from_iter((0..30).map(|it| fixture.ok(create_as(7, it)).attr.unwrap().inode));
    fixture.manage(limit(AccountKind::DefaultUser, 0, 100));
    for (step, uid) in (0..10).zip(20..) {
        for inode in [files[step], files[29 - step]] {
            fixture.ok(Op::SetAttr(SetAttr { inode, uid: Some(uid), ..SetAttr::default() }));
        }
        fixture.manage(Change::CountQuota(true));
        assert_survives_a_checkpoint(&fixture.table);
    }
    while fixture.table.quotas.is_counting() {
        fixture.manage(Change::CountQuota(true));
    }
    assert_eq!(fixture.users(), Vec::from_iter([(7, 10, 100)].into_iter().chain((20..30).map(|uid| (uid, 2, 100)))));
}

#[test]
fn the_default_limits_each_user_but_root_who_has_no_quota() {
    let mut fixture = Fixture::new();
    fixture.manage(limit(AccountKind::DefaultUser, 0, 1));
    fixture.manage(limit(AccountKind::User, 8, 2));
    fixture.manage(Change::CountQuota(true));
    for (uid, number) in [(0, 0), (0, 1), (7, 2), (8, 3), (8, 4)] {
        fixture.ok(create_as(uid, number));
    }
    fixture.refused(create_as(7, 5), Code::Quota);
    assert_eq!(fixture.table.quotas.of(AccountKind::User, 7).unwrap().counted_below, COUNTED);

    fixture.manage(limit(AccountKind::DefaultUser, 0, 5));
    assert_eq!(fixture.users(), [(7, 1, 5), (8, 2, 2)]);
    fixture.manage(Change::RemoveQuota(account(AccountKind::User, 8)));
    fixture.manage(limit(AccountKind::User, 7, 9));
    assert_eq!(fixture.users(), [(7, 1, 9), (8, 2, 5)]);
    fixture.manage(Change::RemoveQuota(account(AccountKind::DefaultUser, 0)));
    assert_eq!(fixture.users(), [(7, 1, 9)]);
}

#[test]
fn a_restored_directory_has_its_quota_again() {
    let mut fixture = Fixture::new();
    fixture.set_policy(Policy { trash_s: 100, ..Policy::default() });
    let home = fixture.create(ROOT, b"home", Kind::Directory);
    fixture.manage(limit(AccountKind::Directory, home, 1));
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "home".into(), directory: true, remover: None }));
    assert_eq!(fixture.table.quotas.len(), 0);
    assert_survives_a_checkpoint(&fixture.table);
    fixture.manage(Change::Restore(Restore { id: 1, parent: ROOT, name: "back".into(), requester: None }));
    fixture.create(home, b"first", Kind::File);
    fixture.refused(create(home, b"second", Kind::File), Code::Quota);
}
