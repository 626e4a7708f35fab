//! Keep-alives. They renew the lease and report closed and used inodes, and their replies describe the table.

use super::Phase;
use crate::core::{Asker, Core, Moment, Note, ReadResult, Sabotage};
use holdfast_common::Term;
use holdfast_common::limits::SESSION_KEEPALIVE_MS;
use holdfast_proto::meta::{KeepAlive, read_request};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(SESSION_KEEPALIVE_MS as u64);

impl Core {
    /// Notices that the lease has run out, and sends the keep-alive that is due.
    pub(in crate::core) fn keep_alive(&mut self) {
        if self.session.lapse(self.now) {
            self.out.notes.push(Note::SessionUnsure(self.session_id()));
            self.drop_all_pages();
        }
        if self.session.next_keep_alive().is_some_and(|at| at <= self.now) {
            self.send_keep_alive(None);
        }
    }

    /// With `attach`, it lists all open inodes for the leader of that term.
    pub(super) fn send_keep_alive(&mut self, attach: Option<Term>) {
        self.cancel_keep_alive();
        let inodes = &mut self.session.inodes;
        inodes.end_releases(false);
        let op = KeepAlive {
            open: if attach.is_some() { inodes.list_open() } else { Vec::new() },
            released: inodes.send_releases(),
            attach: attach.is_some(),
            attach_term: attach.map(|term| term.0),
            unreached_disks: self.cluster.members.unreached(self.now),
            can_resume: true,
            needs_remount: self.session.needs_remount,
            broken_paths: self.cluster.members.broken_paths(),
            used: self.session.uses.send(self.now, self.files.in_use()),
            cache: self.session.enrolment.report(self.cluster.members.own_zone()),
        };
        // A table with one replica may get more. Once that one has failed, the volume manager may be gone too.
        self.out.ask_volmgr |= self.requests.replicas_count() == 1 || self.cluster.is_volmgr_due(self.now);
        let asker = Asker::KeepAlive { sent: self.now, attach: attach.is_some() };
        self.session.keep_alive = Some(self.ask(read_request::Op::KeepAlive(op), asker));
        self.session.keep_alive_at = self.now + INTERVAL;
    }

    pub(super) fn cancel_keep_alive(&mut self) {
        let request = self.session.keep_alive.take();
        self.forget_request(request);
    }

    pub(in crate::core) fn kept_alive(&mut self, sent: Moment, attach: bool, answer: ReadResult) {
        self.session.keep_alive = None;
        self.session.inodes.end_releases(answer.is_ok());
        let Ok(mut response) = answer else { return };
        self.session.enrolment.learn(response.roster.take().map(|it| *it));
        let was_unsure = self.session.phase == Phase::Unsure;
        self.renew_lease(sent);
        if was_unsure && self.session.phase == Phase::Live {
            self.out.notes.push(Note::SessionResumed(self.session_id()));
            // Others may have changed files without waiting for their recalls.
            self.cache.distrust_pages();
            self.drop_all_pages();
        }
        self.learn_features(&response);
        self.session.uses.confirm(response.use_period_s, response.attach_needed && !attach);
        self.writeback.chunk_ids.skip_below(response.floor);
        if self.cluster.members.is_behind(response.groups_changes, response.nodes_version) {
            self.ask_groups();
        }
        if response.attach_needed && !attach {
            self.send_keep_alive(Some(Term(response.term)));
        }
    }

    pub(super) fn renew_lease(&mut self, sent: Moment) {
        let from = if self.settings.sabotage == Sabotage::LeaseFromAnswer { self.now } else { sent };
        self.session.renew(from, self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::session::{LEASE, Session};

    #[test]
    fn a_session_is_unsure_a_lease_after_its_last_answered_keep_alive_was_sent() {
        let mut session = Session::default();
        session.renew(Moment(0), Moment(0));
        assert!(!session.lapse(Moment(0) + LEASE / 2));
        session.renew(Moment(0) + LEASE / 4, Moment(0) + LEASE / 2);
        assert!(!session.lapse(Moment(0) + LEASE));
        assert!(session.lapse(Moment(0) + LEASE * 2) && session.phase == Phase::Unsure);
        assert!(!session.lapse(Moment(0) + LEASE * 2), "it is said once");
        session.renew(Moment(0) + LEASE / 2, Moment(0) + LEASE * 2);
        assert_eq!(session.phase, Phase::Unsure, "that was too long ago");
        session.renew(Moment(0) + LEASE * 2, Moment(0) + LEASE * 2);
        assert_eq!(session.phase, Phase::Live);
    }
}
