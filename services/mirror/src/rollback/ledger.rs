//! Sums how the usage of each quota differs between two trees. Pure.

use crate::bucket::owners_of;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Attr, Kind};
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::{Account, AccountKind, Quota};
use std::collections::{BTreeMap, BTreeSet};

/// The kind and the id of an account; `None` for the volume.
type Key = Option<(AccountKind, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tree {
    Base,
    Target,
}

/// The amounts by which a quota is too small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excess {
    /// `None` for the volume's quota.
    pub account: Option<Account>,
    /// Data.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

/// A file with several names. It counts once in every account that has one of them.
#[derive(Clone, Default)]
struct Linked {
    attr: Attr,
    names_count: u32,
    directories: BTreeSet<InodeId>,
}

#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// Bytes and inodes.
    growth: BTreeMap<Key, (i128, i128)>,
    linked: BTreeMap<(InodeId, Tree), Linked>,
    /// Those of them that stay as older versions.
    retired: BTreeSet<InodeId>,
}

impl Ledger {
    /// Counts one name, below these directories with quotas. `stays`: the inode is counted in both trees.
    pub(super) fn add(&mut self, tree: Tree, attr: Attr, directories: BTreeSet<InodeId>, stays: bool) {
        if attr.nlink == 1 || attr.kind() == Kind::Directory {
            return self.book(tree, attr, directories);
        }
        let linked = self.linked.entry((live(InodeId(attr.inode)), tree)).or_default();
        (linked.attr, linked.names_count) = (attr, if stays { attr.nlink } else { linked.names_count + 1 });
        linked.directories.extend(directories);
    }

    /// Counts an inode that is added to the older versions of a bucket.
    pub(super) fn add_version(&mut self, attr: Attr) {
        let flags = attr.flags | InodeFlags::OLDER_VERSION.bits();
        self.book(Tree::Target, Attr { flags, ..attr }, BTreeSet::from([InodeId::ROOT]));
    }

    /// A file of the base moves there, and so leaves the quotas of its owners and directories.
    pub(super) fn retire(&mut self, attr: Attr) {
        if attr.nlink == 1 { self.add_version(attr) } else { _ = self.retired.insert(live(InodeId(attr.inode))) }
    }

    /// Must follow the last name. A file frees nothing if it has other names than those counted.
    pub(super) fn close(&mut self) {
        for ((inode, tree), Linked { attr, names_count, directories }) in std::mem::take(&mut self.linked) {
            if tree == Tree::Target || names_count >= attr.nlink {
                self.book(tree, attr, directories);
                if tree == Tree::Base && self.retired.contains(&inode) {
                    self.add_version(attr);
                }
            }
        }
    }

    fn book(&mut self, tree: Tree, attr: Attr, directories: BTreeSet<InodeId>) {
        let sign = if tree == Tree::Target { 1 } else { -1 };
        let others = owners_of(&attr).map(Some).chain([None]);
        for key in directories.into_iter().map(|it| Some((AccountKind::Directory, it.0))).chain(others) {
            let (bytes, inodes) = self.growth.entry(key).or_default();
            *bytes += sign * i128::from(attr.mapped_bytes);
            *inodes += sign;
        }
    }

    /// A quota that is exceeded already refuses only growth.
    pub(super) fn excess(&self, quota: &Quota) -> Option<Excess> {
        let (bytes, inodes) = *self.growth.get(&quota.account.map(|it| (it.kind(), it.id)))?;
        let beyond = |limit: u64, used: u64, growth: i128| match limit > 0 && growth > 0 {
            true => u64::try_from((i128::from(used) + growth - i128::from(limit)).max(0)).unwrap_or(u64::MAX),
            false => 0,
        };
        let bytes = beyond(quota.limit_bytes, quota.used_bytes, bytes);
        let inodes = beyond(quota.limit_inodes, quota.used_inodes, inodes);
        (bytes > 0 || inodes > 0).then_some(Excess { account: quota.account, bytes, inodes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each name is an inode, its number of links and its size, in a full volume.
    fn excess_bytes(removed: &[(u64, u32, u64)], added: &[(u64, u32, u64)]) -> Option<u64> {
        let mut ledger = Ledger::default();
        for (tree, names) in [(Tree::Base, removed), (Tree::Target, added)] {
            for &(inode, nlink, mapped_bytes) in names {
                ledger.add(tree, Attr { inode, nlink, mapped_bytes, ..Attr::default() }, BTreeSet::new(), false);
            }
        }
        ledger.close();
        ledger.excess(&Quota { limit_bytes: 100, used_bytes: 100, ..Quota::default() }).map(|it| it.bytes)
    }

    #[test]
    fn removed_files_make_room_unless_they_have_other_names() {
        assert_eq!(excess_bytes(&[(2, 1, 30)], &[(3, 1, 30)]), None);
        assert_eq!(excess_bytes(&[(2, 1, 30)], &[(3, 2, 40), (3, 2, 40)]), Some(10));
        assert_eq!(excess_bytes(&[(2, 2, 30)], &[(3, 1, 40)]), Some(40));
        assert_eq!(excess_bytes(&[(2, 2, 30), (2, 2, 30)], &[(3, 1, 40)]), Some(10));
    }

    #[test]
    fn an_older_version_needs_only_the_quota_of_the_volume() {
        let mut ledger = Ledger::default();
        ledger.add_version(Attr { mapped_bytes: 9, ..Attr::default() });
        let excess = [None, Some(Account { kind: AccountKind::User.into(), id: 0 })]
            .map(|account| ledger.excess(&Quota { account, limit_bytes: 1, ..Quota::default() }).map(|it| it.bytes));
        assert_eq!(excess, [Some(8), None]);
    }

    #[test]
    fn a_change_of_owner_can_exceed_only_the_new_owners_quota() {
        let mut ledger = Ledger::default();
        for (tree, uid) in [(Tree::Base, 1), (Tree::Target, 2)] {
            ledger.add(tree, Attr { uid, nlink: 1, ..Attr::default() }, BTreeSet::new(), true);
        }
        let excess = [1, 2].map(|id| {
            let account = Some(Account { kind: AccountKind::User.into(), id });
            ledger.excess(&Quota { account, limit_inodes: 1, used_inodes: 5, ..Quota::default() }).map(|it| it.inodes)
        });
        assert_eq!(excess, [None, Some(5)]);
    }
}
