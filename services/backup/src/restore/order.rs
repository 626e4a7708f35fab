//! Decides what an archive means for a target. Pure.

use crate::archive::{Identity, Start};
use crate::error::{Error, Result};

/// Marks a target whose changes are being undone. No snapshot has this identity.
pub(super) const UNDOING: Identity = Identity { source: 0, snapshot: 0, created_ns: 0 };

#[derive(Clone, Copy)]
pub(super) struct State {
    /// The last archive whose files were restored completely.
    pub(super) done: Option<Identity>,
    /// The archive that an unfinished restore has reached.
    pub(super) begun: Option<Identity>,
}

impl State {
    /// Whether the files may be between two archives.
    pub(super) fn is_partial(self) -> bool {
        self.begun.is_some() && self.begun != self.done
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The target has this state or a later one, so a repeated command passes over it.
    Skip,
    Apply,
    Resume,
}

pub(super) fn step(State { done, begun }: State, start: &Start) -> Result<Step> {
    let new = start.identity;
    if start.base == done {
        Ok(if begun == Some(new) { Step::Resume } else { Step::Apply })
    } else if done.is_some_and(|done| done == new || (done.source == new.source && done.snapshot > new.snapshot)) {
        Ok(Step::Skip)
    } else if start.base.is_none() {
        Err(Error::NotEmpty)
    } else {
        Err(start.out_of_order())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::tests::{identity, start};

    #[test]
    fn a_repeated_command_continues_at_the_archive_that_it_had_reached() {
        use Step::{Apply, Resume, Skip};
        let chain = [start(1, None), start(2, Some(1)), start(3, Some(2))];
        for (done, begun, expected) in [
            (None, None, [Some(Apply), None, None]),
            (None, Some(1), [Some(Resume), None, None]),
            (Some(1), Some(1), [Some(Skip), Some(Apply), None]),
            (Some(1), Some(2), [Some(Skip), Some(Resume), None]),
            (Some(3), None, [Some(Skip); 3]),
        ] {
            let state = State { done: done.map(identity), begun: begun.map(identity) };
            assert_eq!(chain.each_ref().map(|it| step(state, it).ok()), expected, "{done:?} {begun:?}");
        }
    }

    #[test]
    fn a_snapshot_with_the_same_number_is_not_the_base() {
        for other in [Identity { source: 9, ..identity(1) }, Identity { created_ns: 9, ..identity(1) }] {
            let state = State { done: Some(other), begun: None };
            assert!(matches!(step(state, &start(1, None)), Err(Error::NotEmpty)));
            assert!(matches!(step(state, &start(2, Some(1))), Err(Error::OutOfOrder { .. })));
        }
    }
}
