//! A session's membership of a cache group, which its keep-alives carry (decision 44).

use crate::core::{Core, Moment};
use holdfast_proto::cache::{Membership, Roster};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Enrolment {
    /// Without the parts that [`Self::report`] adds.
    pub(crate) own: Option<Membership>,
    roster: Option<Arc<Roster>>,
}

impl Enrolment {
    pub(super) fn report(&self, zone: &str) -> Option<Box<Membership>> {
        let own = self.own.clone()?;
        let known_digest = self.roster.as_ref().map(|it| it.digest);
        let members_count = self.roster.as_ref().map_or(0, |it| it.members.len().try_into().unwrap_or(u32::MAX));
        Some(Box::new(Membership { zone: zone.to_owned(), known_digest, members_count, ..own }))
    }

    /// Takes the answer to a keep-alive. A leader that sends no roster has refused the membership, or knows no groups.
    pub(super) fn learn(&mut self, roster: Option<Roster>) {
        if roster.as_ref().is_none_or(|it| !it.members.is_empty()) {
            self.roster = roster.map(Arc::new);
        }
    }
}

impl Core {
    /// The members of the group. Without a lease there are none, because revocations would not arrive.
    pub(crate) fn roster(&self, now: Moment) -> Option<Arc<Roster>> {
        self.session.lease_left(now).and(self.session.enrolment.roster.clone())
    }

    /// Makes the next step send a keep-alive. Returns false if there is no session yet.
    pub(crate) fn refresh_roster(&mut self, now: Moment) -> bool {
        self.session.keep_alive_at = self.session.keep_alive_at.min(now);
        self.session.is_open()
    }
}
