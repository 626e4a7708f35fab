//! A write that was lost after its call had returned.

use crate::Error;

/// A lost write that is to be told by fsync.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) error: Error,
    /// A close has told it: the end of the mount need not.
    pub(crate) was_heard: bool,
}

impl Loss {
    pub(crate) fn new(error: &Error) -> Self {
        Self { error: error.clone(), was_heard: false }
    }
}
