//! The checks that precede every operation. All but the credential's decide by the operation's [effects](holdfast_proto::effects).

pub(crate) mod access;
mod fence;
mod flags;
mod modes;
mod object_lock;

use crate::{Denial, Table};
use holdfast_common::SessionId;
use holdfast_proto::effects::Effect;
use holdfast_proto::meta::mutation::Op;

type Check = Result<(), Denial>;

impl Table {
    /// `was_buffered`: a mount has already reported the operation as done.
    /// Sessions remember refusals, so the order of the checks is part of the stored format.
    pub(crate) fn check_guards(
        &self,
        op: &Op,
        effects: &[Effect<'_>],
        session: SessionId,
        was_buffered: bool,
    ) -> Check {
        self.access_of(session).check_change(op)?;
        modes::check(self, effects, session, was_buffered)?;
        flags::check(self, effects)?;
        object_lock::check(self, effects, session)
    }
}
