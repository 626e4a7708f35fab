//! Interface of a replicated state machine. The consensus crate knows its commands as bytes only.

use std::io::{self, Read, Write};

use bytes::Bytes;
use holdfast_common::LogIndex;

pub use crate::broken::Broken;
use crate::checkpoint::{PageReader, PageWriter};

/// A deterministic state machine, driven by committed commands in the order of their indices.
pub trait StateMachine: Send + Sync + 'static {
    /// Whether the caller replaces single replicas. Then a damaged snapshot stops only its group, with
    /// [`crate::StopReason::Damaged`]. Otherwise the node does not open.
    const IS_REPLACEABLE: bool = false;

    /// Applies one committed command and returns its proposer's answer.
    ///
    /// # Errors
    /// [`Broken`] if an invariant does not hold: this replica then stops the group. A command that is merely refused
    /// says so in its answer.
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, Broken>;

    /// A frozen copy of the state, made in constant time; it is written by another thread without stalling `apply`.
    fn snapshot(&self) -> Box<dyn Snapshot>;

    /// Replaces the state by what a [`Snapshot::write_to`] wrote. Only called on a freshly made state machine.
    ///
    /// # Errors
    /// [`Broken`] if the bytes are not such a snapshot.
    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken>;

    /// As [`Self::restore`], for a [`Snapshot::write_paged`] that used pages.
    ///
    /// # Errors
    /// [`Broken`] also if a page is damaged, which the state machine must detect.
    fn restore_paged(&mut self, _from: &mut dyn Read, _pages: &PageReader) -> Result<(), Broken> {
        Err(Broken("this kind of state has no pages".into()))
    }

    /// Whether a command is taken although the log's disk is nearly full: it frees something, or lets what was begun come to
    /// an end; it must not make the state much larger. Without any, a full disk heals only by other people's deletes.
    #[must_use]
    fn frees(command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// The approximate size of the state, in constant time. A disk that is short of space writes a snapshot when it falls.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// A digest of the state, equal on all replicas at the same index; 0 if there is none.
    fn digest(&self) -> u64 {
        0
    }
}

/// A frozen state, on its way into a snapshot file.
pub trait Snapshot: Send {
    /// Writes everything [`StateMachine::restore`] needs.
    ///
    /// # Errors
    /// Those of `to`.
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()>;

    /// Writes a checkpoint, which may keep parts of the state in pages and share them with the previous one. If it uses no page,
    /// it must write the same as [`Self::write_to`].
    ///
    /// # Errors
    /// Those of `to` and `pages`.
    fn write_paged(&self, to: &mut dyn Write, _pages: &mut PageWriter<'_>) -> io::Result<()> {
        self.write_to(to)
    }
}
