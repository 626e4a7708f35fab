//! Attributes and names that the kernel was allowed to cache, and until when. Pure.
//!
//! Invalidating a name takes its directory's lock, which a call of this mount may hold while it waits for another mount. So the kernel
//! is notified only of the names that it has (decision 22).

use super::contention::Contention;
use super::names::{NameKey, name_key};
use crate::core::saved::SavedLoan;
use crate::core::time::Moment;
use holdfast_common::InodeId;
use std::collections::BTreeMap;
use std::time::Duration;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Lookups of an absent name that are not lent. A program that creates a name looks it up once or twice first, and two mounts that
/// create the same name must not wait for each other's loan.
const UNLENT_MISSES: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Loan {
    pub(crate) ends: Moment,
    /// The kernel has processed the last reply by then.
    pub(crate) digested: Moment,
}

#[derive(Debug, Default)]
pub(crate) struct Loans {
    /// A directory's loan also covers those of its names.
    inodes: BTreeMap<InodeId, Loan>,
    names: BTreeMap<NameKey, Loan>,
    /// Counts of consecutive lookups that found nothing, with the time of the last.
    misses: BTreeMap<NameKey, (u8, Moment)>,
    pub(crate) contention: Contention,
    sweep_at: Moment,
}

fn extend<K: Ord>(loans: &mut BTreeMap<K, Loan>, key: K, loan: Loan) {
    let known = loans.entry(key).or_default();
    *known = loan.max(*known);
}

impl Loans {
    /// Records the loan of an inode's attributes, or of one of its names.
    pub(crate) fn extend(&mut self, inode: InodeId, name: Option<&[u8]>, loan: Loan) {
        extend(&mut self.inodes, inode, loan);
        if let Some(name) = name {
            extend(&mut self.names, name_key(inode, name), loan);
        }
    }

    pub(crate) fn of_inode(&self, inode: InodeId, now: Moment) -> Option<Loan> {
        self.inodes.get(&inode).copied().filter(|loan| now < loan.ends)
    }

    pub(crate) fn of_name(&self, directory: InodeId, name: &[u8], now: Moment) -> Option<Loan> {
        self.names.get(&name_key(directory, name)).copied().filter(|loan| now < loan.ends)
    }

    /// Counts a lookup, and says whether its result is worth lending.
    pub(crate) fn admit(&mut self, directory: InodeId, name: &[u8], exists: bool, now: Moment) -> bool {
        let key = name_key(directory, name);
        if exists {
            self.misses.remove(&key);
            return true;
        }
        let (count, last) = self.misses.entry(key).or_default();
        (*count, *last) = (count.saturating_add(1), now);
        *count > UNLENT_MISSES
    }

    /// Time until all loans have ended.
    pub(crate) fn remaining(&self, now: Moment) -> Duration {
        self.inodes.values().map(|loan| loan.ends.since(now)).max().unwrap_or_default()
    }

    /// A loan of no particular inode, which only counts towards [`Self::remaining`].
    pub(crate) fn assume_unknown(&mut self, ends: Moment) {
        self.extend(InodeId(0), None, Loan { ends, ..Loan::default() });
    }

    pub(super) fn save(&self, now: Moment) -> Vec<SavedLoan> {
        let inodes = self.inodes.iter().map(|(inode, loan)| (inode, None, loan));
        let names = self.names.iter().map(|((directory, checksum), loan)| (directory, Some(*checksum), loan));
        let saved = inodes.chain(names).map(|(inode, name_checksum, loan)| SavedLoan {
            inode: inode.0,
            name_checksum,
            ends_in_ns: loan.ends.0.saturating_sub(now.0),
            digested_in_ns: loan.digested.0.saturating_sub(now.0),
        });
        saved.filter(|loan| loan.ends_in_ns > 0).collect()
    }

    pub(super) fn restore(&mut self, saved: &[SavedLoan], now: Moment) {
        for saved in saved {
            let [ends, digested] = [saved.ends_in_ns, saved.digested_in_ns].map(|ns| now + Duration::from_nanos(ns));
            let (inode, loan) = (InodeId(saved.inode), Loan { ends, digested });
            match saved.name_checksum {
                Some(checksum) => extend(&mut self.names, (inode, checksum), loan),
                None => extend(&mut self.inodes, inode, loan),
            }
        }
    }

    pub(super) fn sweep(&mut self, now: Moment) {
        if now >= self.sweep_at {
            self.inodes.retain(|_, loan| now < loan.ends);
            self.names.retain(|_, loan| now < loan.ends);
            self.misses.retain(|_, (_, last)| now < *last + 2 * SWEEP_INTERVAL);
            self.contention.sweep(now);
            self.sweep_at = now + SWEEP_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_name_is_lent_from_its_third_consecutive_lookup() {
        let mut loans = Loans::default();
        let found = [false, false, true, false, false, false];
        let lent = found.map(|exists| loans.admit(InodeId::ROOT, b"name", exists, Moment::default()));
        assert_eq!(lent, [false, false, true, false, false, true]);
    }

    #[test]
    fn the_loan_of_a_name_covers_its_directory_and_no_other_name() {
        let (mut loans, now) = (Loans::default(), Moment::default());
        let loan = Loan { ends: now + SWEEP_INTERVAL, digested: now };
        loans.extend(InodeId::ROOT, Some(b"a"), loan);
        assert_eq!([b"a", b"b"].map(|name| loans.of_name(InodeId::ROOT, name, now)), [Some(loan), None]);
        assert_eq!([now, loan.ends].map(|at| loans.of_inode(InodeId::ROOT, at)), [Some(loan), None]);
    }
}
