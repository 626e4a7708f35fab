//! The author of an entry, for the change feed, the trash and S3 events.

use crate::Table;
use crate::level::ACTORS_LEVEL;
use holdfast_common::SessionId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::record::TableCommand;
use holdfast_proto::volume::Actor;

/// A client chooses these texts, and each event stores them. A role's name with the longest subject fits.
const TEXT_BYTES_MAX: usize = 320;

fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

impl Table {
    pub(super) fn names_actors(&self) -> bool {
        self.feature_level() >= ACTORS_LEVEL
    }

    /// `None` if the volume records no actors.
    pub(crate) fn actor_of(&self, command: &TableCommand, op: &Op) -> Option<Box<Actor>> {
        let policy = self.policy();
        if !self.names_actors() || !(policy.has_feed || policy.trash_s > 0 || policy.raises_events()) {
            return None;
        }
        let session = self.sessions.known(SessionId(command.session)).ok()?;
        Some(Box::new(Actor {
            credential: session.owner.as_ref().map(|it| it.name.clone()).unwrap_or_default(),
            client: bounded(&session.description),
            uid: command.mutation.as_ref()?.uid,
            principal: if let Op::Transact(op) = op { bounded(&op.principal) } else { String::new() },
        }))
    }

    /// Applies a part of an entry that has a caller of its own.
    pub(super) fn as_user<T>(&mut self, uid: Option<u32>, apply: impl FnOnce(&mut Self) -> T) -> T {
        let former = self.scratch.actor.as_mut().and_then(|actor| std::mem::replace(&mut actor.uid, uid));
        let outcome = apply(self);
        self.scratch.actor.iter_mut().for_each(|actor| actor.uid = former);
        outcome
    }
}
