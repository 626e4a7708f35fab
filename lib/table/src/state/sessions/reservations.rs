//! Bytes that sessions reserve before they accept writes (R29). A payer is a list of accounts; the empty one has only the volume's quota.

use crate::tree::{Bounded, Digest, Hasher, PackedTree};
use crate::{Broken, broken};
use bytes::Bytes;
use holdfast_common::SessionId;
use holdfast_proto::meta::ReserveQuota;
use holdfast_proto::snapshot::Reservation;
use std::ops::Bound::{Included, Unbounded};

/// A file with more accounts reserves in the tightest ones.
pub(crate) const ACCOUNTS_MAX: usize = 64;
const SESSION_PAYERS_MAX: usize = 4096;
/// Beyond its need, a session gets at most one part in this many of what is free.
const SLACK_PART: u64 = 16;

type Payer = Bounded<{ 8 * ACCOUNTS_MAX }>;

/// `None` if the payer is too long to hold anything.
fn key(session: SessionId, payer: &Bytes) -> Option<(u64, Payer)> {
    Some((session.0, Payer::new(payer.clone())?))
}

pub(crate) fn accounts(payer: &[u8]) -> impl Iterator<Item = u64> {
    payer.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes))
}

pub(crate) fn is_valid_payer(payer: &[u8]) -> bool {
    payer.len() <= 8 * ACCOUNTS_MAX && accounts(payer).is_sorted_by(|one, next| one < next)
}

/// A session's own record stores what it holds for the empty payer. The methods take that as `plain_bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reservations {
    /// Bytes by session and payer.
    by_payer: PackedTree<(u64, Payer), u64>,
    /// Derived.
    by_account: PackedTree<u64, u64>,
    /// Derived, including the empty payers.
    total_bytes: u64,
}

impl Digest for Reservations {
    fn feed(&self, to: &mut Hasher) {
        self.by_payer.feed(to);
    }
}

impl Reservations {
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    pub(crate) fn in_account(&self, account: u64) -> u64 {
        self.by_account.get(&account).unwrap_or(0)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Reservation> {
        self.by_payer.iter().map(|((session, payer), bytes)| Reservation { session, payer: payer.into_bytes(), bytes })
    }

    pub(crate) fn restore_session(&mut self, plain_bytes: u64) {
        self.total_bytes = self.total_bytes.saturating_add(plain_bytes);
    }

    pub(crate) fn payers_of(&self, session: SessionId) -> impl Iterator<Item = Bytes> {
        let all = self.by_payer.range(Included(&(session.0, Payer::default())), Unbounded);
        all.map_while(move |((owner, payer), _)| (owner == session.0).then(|| payer.into_bytes()))
    }

    pub(crate) fn held(&self, session: SessionId, plain_bytes: u64, payer: &Bytes) -> u64 {
        if payer.is_empty() {
            plain_bytes
        } else {
            key(session, payer).and_then(|key| self.by_payer.get(&key)).unwrap_or(0)
        }
    }

    /// The bytes that a session may hold in place of `held`. `room_bytes` is what the payer's accounts allow it, and
    /// `available_bytes` what the volume has. `fits` says whether the volume's quota allows a total of reservations.
    pub(crate) fn grant(
        &self,
        op: &ReserveQuota,
        (session, held): (SessionId, u64),
        room_bytes: u64,
        available_bytes: impl FnOnce() -> u64,
        fits: impl FnOnce(u64) -> bool,
    ) -> Option<u64> {
        let spare_bytes = room_bytes.checked_sub(op.bytes)?;
        let slack_max = if op.payer.is_empty() { 0 } else { spare_bytes.min(available_bytes()) / SLACK_PART };
        let bytes = op.bytes + op.slack_bytes.min(slack_max);
        let total = (self.total_bytes - held).checked_add(bytes)?;
        let has_too_many = || held == 0 && self.payers_of(session).nth(SESSION_PAYERS_MAX).is_some();
        // Giving back never fails.
        (bytes <= held || (fits(total) && !has_too_many())).then_some(bytes)
    }

    pub(crate) fn set(
        &mut self,
        session: SessionId,
        plain_bytes: &mut u64,
        payer: &Bytes,
        bytes: u64,
    ) -> Result<(), Broken> {
        let held = self.held(session, *plain_bytes, payer);
        let changed = |sum: u64| {
            let sum = sum.checked_sub(held).and_then(|rest| rest.checked_add(bytes));
            sum.map_or_else(|| broken("reservations do not add up"), Ok)
        };
        self.total_bytes = changed(self.total_bytes)?;
        for account in accounts(payer).filter(|_| bytes != held) {
            match changed(self.in_account(account))? {
                0 => _ = self.by_account.remove(&account),
                sum => self.by_account.insert(account, sum),
            }
        }
        match (key(session, payer), bytes) {
            _ if payer.is_empty() => *plain_bytes = bytes,
            (Some(key), 0) => _ = self.by_payer.remove(&key),
            (Some(key), _) => self.by_payer.insert(key, bytes),
            (None, 0) => {}
            (None, _) => return broken("a reservation has too many accounts"),
        }
        Ok(())
    }

    pub(crate) fn end_session(&mut self, session: SessionId, mut plain_bytes: u64) -> Result<(), Broken> {
        let payers: Vec<_> = self.payers_of(session).chain([Bytes::new()]).collect();
        payers.iter().try_for_each(|payer| self.set(session, &mut plain_bytes, payer, 0))
    }
}
