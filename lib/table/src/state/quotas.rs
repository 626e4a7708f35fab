//! The limits and the usage of directories, users and groups.
//!
//! An account is named by its id, shifted left by two bits for its kind.
//!
//! The default of users is counted like a quota, and that count makes an account for each owner that it meets. A user without an
//! account therefore owns no inode below the default's `counted_below`, and a new one starts there with no usage.

#[cfg(test)]
mod tests;

use super::sessions::{ACCOUNTS_MAX, Reservations, accounts};
use crate::tree::{Digest, Hasher, PackedTree, Tree};
use crate::{Broken, Denial, Outcome, broken};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, FsStat};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{Account, AccountKind, Quota};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

const QUOTAS_MAX: usize = 1 << 16;
pub(crate) const COUNTED: u64 = u64::MAX;
const DEFAULT: u64 = key(AccountKind::DefaultUser, 0);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quotas {
    accounts: Tree<u64, Quota>,
    /// Derived: the accounts that are being counted, by their progress.
    counting: PackedTree<(u64, u64), ()>,
    /// Derived: the accounts of users and groups.
    owners_count: usize,
}

impl Digest for Quotas {
    fn feed(&self, to: &mut Hasher) {
        self.accounts.feed(to);
    }
}

/// The accounts of an inode, and the bytes that it adds to each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    pub(crate) accounts: BTreeSet<u64>,
    pub(crate) bytes: u64,
}

const fn key(kind: AccountKind, id: u64) -> u64 {
    id << 2 | kind as u64
}

fn key_of(account: Option<Account>) -> Option<u64> {
    let Account { kind, id } = account?;
    let kind = AccountKind::try_from(kind).ok()?;
    let is_valid = match kind {
        AccountKind::Directory => tag_of(InodeId(id)) == 0,
        AccountKind::User | AccountKind::Group => u32::try_from(id).is_ok(),
        AccountKind::DefaultUser => id == 0,
    };
    is_valid.then(|| key(kind, id))
}

pub(crate) fn directory_of(quota: &Quota) -> Option<InodeId> {
    quota.account.filter(|it| it.kind() == AccountKind::Directory).map(|it| InodeId(it.id))
}

impl Quotas {
    pub(crate) fn len(&self) -> usize {
        self.accounts.len()
    }

    /// A user without an account has the default.
    pub(crate) fn by_number(&self, account: u64) -> Option<Quota> {
        self.accounts.get(&account).copied().or_else(|| self.inherited(account))
    }

    /// The first state of an account to which the default applies.
    fn inherited(&self, account: u64) -> Option<Quota> {
        let id = Some(account >> 2).filter(|id| *id != 0 && key(AccountKind::User, *id) == account)?;
        let account = Some(Account { kind: AccountKind::User.into(), id });
        Some(Quota { account, is_default: true, ..*self.accounts.get(&DEFAULT)? })
    }

    fn inheriting(&self) -> Vec<Quota> {
        self.accounts.iter().map(|(_, quota)| *quota).filter(|it| it.is_default).collect()
    }

    /// Those that are at least this full, the fullest first.
    pub(crate) fn fullest(&self, percent_min: u64, count_max: usize) -> Vec<Quota> {
        let all = self.accounts.iter().map(|(_, quota)| *quota);
        let mut found = Vec::from_iter(all.filter(|it| it.percent() >= Some(percent_min)));
        found.sort_by_cached_key(|it| std::cmp::Reverse(it.percent()));
        found.truncate(count_max);
        found
    }

    pub(crate) fn of(&self, kind: AccountKind, id: u64) -> Option<Quota> {
        self.by_number(key(kind, id))
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.counting.len() > 0
    }

    pub(crate) fn accounts_from(&self, account: u64) -> impl Iterator<Item = (u64, Quota)> {
        self.accounts.range(Included(&account), Unbounded).map(|(account, quota)| (*account, *quota))
    }

    pub(crate) fn limits_directory(&self, id: InodeId) -> bool {
        tag_of(id) == 0 && self.accounts.contains(&key(AccountKind::Directory, id.0))
    }

    pub(crate) fn limits_owners(&self) -> bool {
        self.owners_count > 0
    }

    /// The payer of the files below these directories. `None` if one of them limits inodes, or they are too many for a payer.
    pub(crate) fn payer_below(&self, scopes: impl Iterator<Item = InodeId>) -> Option<Bytes> {
        let all = scopes.map(|it| key(AccountKind::Directory, it.0));
        let all: BTreeSet<u64> = all.filter(|it| self.accounts.contains(it)).collect();
        let limits_inodes = all.iter().filter_map(|it| self.accounts.get(it)).any(|it| it.limit_inodes > 0);
        (!limits_inodes && all.len() <= ACCOUNTS_MAX).then(|| all.into_iter().flat_map(u64::to_le_bytes).collect())
    }

    pub(crate) fn directories(&self) -> impl Iterator<Item = InodeId> {
        self.accounts.iter().filter_map(|(_, quota)| directory_of(quota))
    }

    /// Bytes that are neither used nor reserved, if `released_bytes` of the reservations end. `None` if the limit is exceeded.
    fn free_bytes(&self, account: u64, reserved: &Reservations, released_bytes: u64) -> Option<u64> {
        let Some(quota) = self.accounts.get(&account).filter(|it| it.limit_bytes > 0) else { return Some(u64::MAX) };
        let reserved_bytes = reserved.in_account(account).saturating_sub(released_bytes);
        quota.limit_bytes.checked_sub(quota.used_bytes)?.checked_sub(reserved_bytes)
    }

    /// The least of that among the accounts of a payer.
    pub(crate) fn free_for(&self, payer: &[u8], reserved: &Reservations, released_bytes: u64) -> u64 {
        let free = |account| self.free_bytes(account, reserved, released_bytes).unwrap_or(0);
        accounts(payer).map(free).min().unwrap_or(u64::MAX)
    }

    /// `u64::MAX` for none.
    pub(crate) fn limit_bytes(&self, account: Option<Account>) -> u64 {
        let quota = key_of(account).and_then(|it| self.accounts.get(&it));
        quota.map(|it| it.limit_bytes).filter(|it| *it > 0).unwrap_or(u64::MAX)
    }

    pub(crate) fn payer(&self, footprint: Footprint, reserved: &Reservations) -> Bytes {
        let mut all = footprint.accounts;
        if all.len() > ACCOUNTS_MAX {
            let mut by_free =
                Vec::from_iter(all.into_iter().map(|account| (self.free_bytes(account, reserved, 0), account)));
            by_free.sort();
            all = by_free.into_iter().take(ACCOUNTS_MAX).map(|(_, account)| account).collect();
        }
        all.into_iter().flat_map(u64::to_le_bytes).collect()
    }

    /// Of an inode that counts against this user and group, and is below these directories.
    pub(crate) fn footprint(
        &self,
        owners: Option<(u32, u32)>,
        scopes: impl Iterator<Item = InodeId>,
        bytes: u64,
    ) -> Footprint {
        let owners = owners.map(|(uid, gid)| [key(AccountKind::User, uid.into()), key(AccountKind::Group, gid.into())]);
        let all = scopes.map(|it| key(AccountKind::Directory, it.0)).chain(owners.into_iter().flatten());
        Footprint { accounts: all.filter(|it| self.by_number(*it).is_some()).collect(), bytes }
    }

    /// Books the footprints of inodes before and after a change. False if an account has grown beyond a limit.
    pub(crate) fn book(
        &mut self,
        changed: Vec<(InodeId, Footprint, Footprint)>,
        reserved: &Reservations,
    ) -> Result<bool, Broken> {
        let mut changes = BTreeMap::<u64, (i128, i128)>::new();
        for (id, former, present) in changed {
            for account in &present.accounts {
                if !self.accounts.contains(account) {
                    self.inherited(*account).and_then(|quota| self.insert(quota));
                }
            }
            for (sign, Footprint { accounts, bytes }) in [(-1, former), (1, present)] {
                let is_counted = |account: &u64| self.accounts.get(account).is_some_and(|it| id.0 < it.counted_below);
                for account in accounts.into_iter().filter(is_counted) {
                    let change = changes.entry(account).or_default();
                    *change = (change.0 + sign * i128::from(bytes), change.1 + sign);
                }
            }
        }
        let mut fits = true;
        for (account, (bytes, inodes)) in changes.into_iter().filter(|(_, change)| *change != (0, 0)) {
            let Some(mut quota) = self.accounts.get_mut(&account) else { continue };
            let add = |used: u64, change| {
                u64::try_from(i128::from(used) + change).or_else(|_| broken("the usage of a quota does not add up"))
            };
            (quota.used_bytes, quota.used_inodes) = (add(quota.used_bytes, bytes)?, add(quota.used_inodes, inodes)?);
            fits &= inodes <= 0 || quota.limit_inodes == 0 || quota.used_inodes <= quota.limit_inodes;
            let unused =
                quota.account.filter(|_| quota.is_default && quota.used_inodes == 0 && quota.counted_below == COUNTED);
            drop(quota);
            fits &= bytes <= 0 || self.free_bytes(account, reserved, 0).is_some();
            unused.and_then(|account| self.remove(account));
        }
        Ok(fits)
    }

    /// Changes the limits of an existing account. For any other, returns the quota to insert.
    pub(crate) fn set_limits(&mut self, wanted: &Quota) -> Outcome<Option<Quota>> {
        let account = key_of(wanted.account).ok_or(Code::Invalid)?;
        if !self.accounts.contains(&account) {
            Denial::unless(self.len() < QUOTAS_MAX, Code::TooBig, "a volume can have 65,536 quotas")?;
            return Ok(Some(wanted.limits()));
        }
        self.change_limits(account, &wanted.limits());
        if account == DEFAULT {
            let inherited = Quota { is_default: true, ..*wanted };
            let users = self.inheriting().into_iter().filter_map(|it| key_of(it.account));
            users.for_each(|user| self.change_limits(user, &inherited));
        }
        Ok(None)
    }

    fn change_limits(&mut self, account: u64, to: &Quota) {
        if let Some(mut quota) = self.accounts.get_mut(&account) {
            (quota.limit_bytes, quota.limit_inodes, quota.is_default) =
                (to.limit_bytes, to.limit_inodes, to.is_default);
        }
    }

    /// Undoes the setting of a quota. A user gets the default, if there is one.
    pub(crate) fn withdraw(&mut self, account: Account) -> Option<Quota> {
        let number = key_of(Some(account))?;
        let quota = self.accounts.get(&number).copied().filter(|it| !it.is_default)?;
        if let Some(inherited) = self.inherited(number) {
            self.change_limits(number, &inherited);
            return Some(quota);
        }
        if number == DEFAULT {
            self.inheriting().into_iter().filter_map(|it| it.account).for_each(|user| _ = self.remove(user));
        }
        self.remove(account)
    }

    /// `None` if the account is invalid or has a quota.
    pub(crate) fn insert(&mut self, quota: Quota) -> Option<()> {
        let account = key_of(quota.account).filter(|account| !self.accounts.contains(account))?;
        if quota.counted_below != COUNTED {
            self.counting.insert((quota.counted_below, account), ());
        }
        self.owners_count += usize::from(directory_of(&quota).is_none());
        self.accounts.insert(account, quota);
        Some(())
    }

    pub(crate) fn remove(&mut self, account: Account) -> Option<Quota> {
        let account = key_of(Some(account))?;
        let quota = self.accounts.remove(&account)?;
        self.counting.remove(&(quota.counted_below, account));
        self.owners_count -= usize::from(directory_of(&quota).is_none());
        Some(quota)
    }

    /// Counts the next inodes for the accounts that are furthest behind. They catch up with the others, and then share their steps.
    pub(crate) fn after_count<I: Iterator<Item = (InodeId, Footprint)>>(
        &self,
        budget: usize,
        inodes_from: impl FnOnce(InodeId) -> I,
    ) -> Self {
        let (mut next, mut counting) = (self.clone(), self.counting.iter().map(|(key, ())| key).peekable());
        let Some(&(start, _)) = counting.peek() else { return next };
        let behind = std::iter::from_fn(|| counting.next_if(|(at, _)| *at == start)).take(budget);
        let mut found: BTreeMap<u64, Quota> = behind
            .filter_map(|(_, account)| Some((account, next.remove(self.accounts.get(&account)?.account?)?)))
            .collect();
        let ahead = counting.map(|(at, _)| at).find(|at| *at > start).unwrap_or(COUNTED);
        let mut inodes = inodes_from(InodeId(start)).take_while(|(id, _)| id.0 < ahead);
        for (_, Footprint { accounts, bytes }) in inodes.by_ref().take(budget) {
            for account in accounts {
                if found.contains_key(&DEFAULT) && !found.contains_key(&account) && !self.accounts.contains(&account) {
                    found.extend(self.inherited(account).map(|quota| (account, quota)));
                }
                let Some(it) = found.get_mut(&account) else { continue };
                (it.used_bytes, it.used_inodes) =
                    (it.used_bytes.saturating_add(bytes), it.used_inodes.saturating_add(1));
            }
        }
        let counted_below = inodes.next().map_or(ahead, |(id, _)| id.0);
        found.into_values().for_each(|quota| _ = next.insert(Quota { counted_below, ..quota }));
        next
    }

    /// Shows the quotas of these directories in place of the volume: for bytes and inodes, the one with the least left.
    pub(crate) fn narrow_stat(&self, scopes: impl Iterator<Item = InodeId>, mut stat: FsStat) -> FsStat {
        let all: Vec<_> = scopes.filter_map(|it| self.accounts.get(&key(AccountKind::Directory, it.0))).collect();
        let quotas = || all.iter().copied();
        let left_bytes = |it: &&Quota| it.limit_bytes.saturating_sub(it.used_bytes);
        if let Some(it) = quotas().filter(|it| it.limit_bytes > 0).min_by_key(left_bytes) {
            (stat.used_bytes, stat.quota_bytes, stat.inodes) = (it.used_bytes, it.limit_bytes, it.used_inodes);
            stat.yielding_bytes = 0;
            stat.available_bytes = stat.available_bytes.min(left_bytes(&it));
        }
        if let Some(it) =
            quotas().filter(|it| it.limit_inodes > 0).min_by_key(|it| it.limit_inodes.saturating_sub(it.used_inodes))
        {
            (stat.inodes, stat.limit_inodes) = (it.used_inodes, it.limit_inodes);
        }
        stat
    }

    /// Whether the usage equals the sum of these footprints.
    pub(crate) fn add_up_to(&self, all: impl Iterator<Item = (InodeId, Footprint)>) -> bool {
        let mut left: BTreeMap<_, _> = self.accounts_from(0).collect();
        for (id, Footprint { accounts, bytes }) in all.take_while(|_| self.len() > 0) {
            for account in accounts {
                if !left.contains_key(&account) {
                    left.extend(self.inherited(account).map(|quota| (account, quota)));
                }
                let Some(quota) = left.get_mut(&account).filter(|it| id.0 < it.counted_below) else { continue };
                (quota.used_bytes, quota.used_inodes) =
                    (quota.used_bytes.wrapping_sub(bytes), quota.used_inodes.wrapping_sub(1));
            }
        }
        left.values().all(|it| (it.used_bytes, it.used_inodes) == (0, 0))
    }
}
