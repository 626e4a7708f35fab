//! The error of a state machine.

/// A broken invariant: the replica stops this Raft group, loudly, and the process lives on (R26).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Broken(pub String);
