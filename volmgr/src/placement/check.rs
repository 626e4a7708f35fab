//! Promises of a placement. The volume manager checks each block group that it is about to make and each disk that it chooses for a slot, and so do the tests.

use holdfast_common::{DiskId, OrderedSet};

use super::{Candidate, OpenSlot, Spread};
use crate::state::Member;

/// Broken promise of a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("it does not have one member for each shard")]
    Width,
    #[error("it contains disk {0} twice")]
    SameDisk(DiskId),
    #[error("disk {0} was not a candidate")]
    UnknownDisk(DiskId),
    #[error("two of its members share a failure domain, although enough domains are available")]
    SharedDomain,
}

/// Checks a block group against the `candidates` that there were to choose from.
///
/// # Errors
/// The first [`Violation`].
pub(crate) fn check(
    candidates: &[Candidate],
    width: usize,
    members: &[Member],
    spread: &Spread<'_>,
) -> Result<(), Violation> {
    if members.len() != width {
        return Err(Violation::Width);
    }
    let mut used = OrderedSet::new();
    for member in members {
        if !candidates.iter().any(|candidate| candidate.member() == *member) {
            return Err(Violation::UnknownDisk(member.disk));
        }
        if !used.insert(member.disk) {
            return Err(Violation::SameDisk(member.disk));
        }
    }
    if !spread.is_kept_by(members) && spread.count(spread.apart, candidates.iter().map(Candidate::member)) >= width {
        return Err(Violation::SharedDomain);
    }
    Ok(())
}

/// Checks the next member of a slot: with it the group's members are as far apart as they were placed.
///
/// # Errors
/// The first [`Violation`].
pub(crate) fn check_member(open: &OpenSlot<'_>, chosen: Member) -> Result<(), Violation> {
    let OpenSlot { spread, placed, present, .. } = *open;
    if present.iter().any(|member| member.disk == chosen.disk) {
        return Err(Violation::SameDisk(chosen.disk));
    }
    let count = |last: Option<Member>| spread.count(spread.kept(placed), present.iter().copied().chain(last));
    if count(Some(chosen)) == count(None) { Err(Violation::SharedDomain) } else { Ok(()) }
}
