//! Explains a refusal by a quota, so that the leader can tell used quota from quota that it can reclaim (decision 26).

use crate::Table;
use crate::state::{PAGE, accounts};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::volume::Quota;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the volume's own quota. No directory, user or group has this account.
pub const VOLUME_ACCOUNT: u64 = 0;

/// An account in which an operation does not fit. If nothing is missing, only reservations are in its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// Opaque, except for [`VOLUME_ACCOUNT`].
    pub account: u64,
    /// By how much the operation would exceed the limit if nothing were reserved.
    pub missing_bytes: u64,
    /// The same for the limit of inodes.
    pub missing_inodes: u64,
}

/// The bytes and inodes that an operation adds, by account.
type Demand = BTreeMap<u64, (u64, u64)>;

impl Table {
    /// The accounts in which an operation does not fit now. `None` if more quota would not help it.
    pub fn shortages(&self, op: &Op, session: SessionId) -> Option<Vec<Shortage>> {
        let plain_bytes = self.sessions.known(session).ok()?.reserved_bytes;
        let (demand, own_bytes): (Demand, u64) = match op {
            Op::ReserveQuota(op) => (
                accounts(&op.payer).chain([VOLUME_ACCOUNT]).map(|account| (account, (op.bytes, 0))).collect(),
                self.sessions.reservations().held(session, plain_bytes, &op.payer),
            ),
            op => (self.demand(op, session)?, 0),
        };
        let excess = |limit: u64, used: u64, more: u64| match (limit, more) {
            (0, _) | (_, 0) => 0,
            _ => used.saturating_add(more).saturating_sub(limit),
        };
        let short = demand.into_iter().filter_map(|(account, (bytes, inodes))| {
            let (quota, reserved_bytes) = self.account(account)?;
            let taken_bytes = quota.used_bytes.saturating_add(reserved_bytes.saturating_sub(own_bytes));
            let missing_bytes = excess(quota.limit_bytes, quota.used_bytes, bytes);
            let missing_inodes = excess(quota.limit_inodes, quota.used_inodes, inodes);
            let is_short = missing_inodes > 0 || excess(quota.limit_bytes, taken_bytes, bytes) > 0;
            is_short.then_some(Shortage { account, missing_bytes, missing_inodes })
        });
        let short: Vec<_> = short.collect();
        // Copying and allocating are checked by an upper bound of their demand.
        let is_refused = || self.clone().execute(op, session, self.last_time_ns()).is_ok_and(|it| it.code != 0);
        if short.is_empty() && is_refused() { None } else { Some(short) }
    }

    /// Its quota, and the bytes that are reserved in it.
    fn account(&self, account: u64) -> Option<(Quota, u64)> {
        if account != VOLUME_ACCOUNT {
            return Some((self.quotas.by_number(account)?, self.sessions.reservations().in_account(account)));
        }
        let quota =
            Quota { limit_bytes: self.volume.quota_bytes(), used_bytes: self.stat_fs().used_bytes, ..Quota::default() };
        Some((quota, self.sessions.reservations().total_bytes()))
    }

    /// Runs the operation on a copy, without limits.
    fn demand(&self, op: &Op, session: SessionId) -> Option<Demand> {
        let mut trial = self.clone();
        trial.scratch.is_trial = true;
        (_, trial.scratch.any_store) = self.stores_for(session);
        trial.dispatch(op, &op.effects(), session, self.last_time_ns()).ok()?;
        let footprints = std::mem::take(&mut trial.scratch).footprints;
        let touched: BTreeSet<u64> = footprints.keys().flat_map(|id| trial.footprint(*id).accounts).collect();
        trial.book(footprints).ok()?;
        let growth = |account| {
            let ((old, _), (new, _)) = (self.account(account)?, trial.account(account)?);
            let bytes = new.used_bytes.saturating_sub(old.used_bytes);
            Some((account, (bytes, new.used_inodes.saturating_sub(old.used_inodes))))
        };
        Some(touched.into_iter().chain([VOLUME_ACCOUNT]).filter_map(growth).collect())
    }

    /// Reduces shortages by the quota that freeing an inode would return.
    pub fn credit(&self, id: InodeId, shortages: &mut [Shortage]) {
        // An uncharged file counts too: it may be in the way of another one.
        let bytes = self.namespace.inodes().get(&id).map_or(0, |it| it.mapped_pages.saturating_mul(PAGE));
        let accounts = self.footprint(id).accounts;
        for it in shortages.iter_mut().filter(|it| it.account == VOLUME_ACCOUNT || accounts.contains(&it.account)) {
            it.missing_bytes = it.missing_bytes.saturating_sub(bytes);
            it.missing_inodes = it.missing_inodes.saturating_sub(1);
        }
    }

    /// The payers for which a session has a reservation in one of these accounts.
    pub fn payers_in(&self, session: SessionId, is_wanted: impl Fn(u64) -> bool) -> impl Iterator<Item = Bytes> {
        let plain = self.sessions.known(session).is_ok_and(|it| it.reserved_bytes > 0).then(Bytes::new);
        let all = plain.into_iter().chain(self.sessions.reservations().payers_of(session));
        all.filter(move |payer| is_wanted(VOLUME_ACCOUNT) || accounts(payer).any(&is_wanted))
    }
}
