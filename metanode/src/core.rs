//! A metanode's decisions, as values and functions that are handed times and answers and say what is to be done. Nothing here
//! names a runtime, a file, a clock, randomness or `HashMap` (`cargo xtask test --only lint` looks for them). The code that waits is in
//! `requests`, `leading` and `orders`.

pub(crate) mod attendance;
pub(crate) mod backoff;
pub(crate) mod cache_groups;
mod clock;
pub(crate) mod collect;
pub(crate) mod command;
pub(crate) mod copies;
pub(crate) mod crowd;
pub(crate) mod duties;
pub(crate) mod excerpts;
pub(crate) mod heal;
pub(crate) mod idle;
pub(crate) mod known;
pub(crate) mod leases;
pub(crate) mod levels;
pub(crate) mod marks;
pub(crate) mod mutating;
pub(crate) mod ownership;
pub(crate) mod patience;
mod purging;
pub(crate) mod reading;
pub(crate) mod rebuild;
mod reclaiming;
pub(crate) mod repack;
mod replica;
pub(crate) mod reporting;
mod schedules;
pub(crate) mod starts;
pub(crate) mod sweep;
#[cfg(test)]
pub(crate) mod testing;
mod trash;
pub(crate) mod upkeep;
mod uses;
pub(crate) mod view;
mod zones;

use holdfast_common::{NodeId, Term};
use holdfast_consensus::{GroupStatus, Role};

/// Reason why a replica does not answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NotLed {
    /// Another one leads; `None` if no leader is known.
    By(Option<NodeId>),
    /// It met a broken invariant and stands still (R26).
    Stopped,
}

/// The term a replica leads in.
pub(crate) fn led_term(status: &GroupStatus) -> Result<Term, NotLed> {
    match status.role {
        Role::Leader => Ok(status.term),
        Role::Follower | Role::Candidate => Err(NotLed::By(status.leader)),
        Role::Stopped => Err(NotLed::Stopped),
    }
}
