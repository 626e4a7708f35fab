//! Lends the buffers of downloads to their connections.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Without a loan, a connection holds at most four copies of this size, which fit in its own memory.
const COPY_BYTES: usize = 32 << 10;
/// The memory for loans, as a fraction of that for transfers.
const LOANS_DIVISOR: usize = 8;

/// Limits the whole pieces that connections hold, because those cannot be taken back during a pause.
pub(crate) struct Loans(Arc<Semaphore>);

struct Loan {
    piece: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Loans {
    pub(crate) fn new(transfer_bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(transfer_bytes / LOANS_DIVISOR)))
    }

    /// Takes all of `rest` if its buffer can be lent, and otherwise a copy of its start.
    pub(crate) fn take(&self, rest: &mut Bytes, buffer_bytes: u32) -> Bytes {
        if let Ok(_memory) = Arc::clone(&self.0).try_acquire_many_owned(buffer_bytes) {
            return Bytes::from_owner(Loan { piece: std::mem::take(rest), _memory });
        }
        let copy = Bytes::copy_from_slice(&rest[..rest.len().min(COPY_BYTES)]);
        rest.advance(copy.len());
        copy
    }
}
