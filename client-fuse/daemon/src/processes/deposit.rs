//! The messages between a keeper and the holder of its descriptors (decision 33).
//!
//! Either side may be of a later release: add only fields with defaults.

use std::os::fd::OwnedFd;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::mounting::Descriptors;
use holdfast_client_fuse::Connection;

/// From a keeper. If its socket closes without [`Message::Release`], the mount is an orphan.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    /// Asks for the orphan at a mount point. The reply is an optional [`Connection`], with the descriptors.
    Claim(PathBuf),
    /// Carries the descriptors, which replace earlier ones.
    Deposit(Connection),
    /// The keeper is about to exit. The reply is whether the holder will wait for the next one.
    Leave,
    /// The mount is ending.
    Release,
}

/// The state with which a keeper continues the mount of another.
pub(super) struct Deposit {
    pub(super) connection: Connection,
    pub(super) descriptors: Descriptors,
}

impl Deposit {
    pub(super) fn is_connected(&self) -> bool {
        self.descriptors.named(Descriptors::FUSE).any(holdfast_client_fuse::is_connected)
    }

    /// Whether the last worker flushed and saved its state, and no other has served since.
    pub(super) fn is_suspended(&self) -> bool {
        self.descriptors.named(Descriptors::MOUNT_STATE).any(has_contents)
    }

    /// Whether a new worker can learn which requests are unanswered.
    pub(super) fn can_continue(&self) -> bool {
        self.is_connected() && (self.connection.is_recoverable() || self.is_suspended())
    }

    /// Empties a saved state, also for the holder. A message could be lost with this process.
    pub(super) fn invalidate(&mut self, name: &str) -> nix::Result<()> {
        self.descriptors.take_all(name).iter().try_for_each(|file| nix::unistd::ftruncate(file, 0))
    }

    /// Closing the descriptors is not enough while a thread of a dead worker waits in the kernel.
    pub(super) fn disconnect(&self) {
        if self.is_connected() {
            self.connection.disconnect();
        }
    }
}

fn has_contents(file: &OwnedFd) -> bool {
    nix::sys::stat::fstat(file).is_ok_and(|status| status.st_size > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_encoding() {
        let encoded = serde_json::to_string(&[Message::Claim("/m".into()), Message::Leave, Message::Release]);
        assert_eq!(encoded.unwrap(), r#"[{"claim":"/m"},"leave","release"]"#);
    }
}
