//! The order of Object Locks. Replicas apply this code, so a change of its results needs a feature level.

use crate::meta::{Reason, Transact};
use crate::object::{Lock, LockMode};

impl Lock {
    /// Whether it has a mode and a date, which may have passed.
    #[must_use]
    pub fn has_retention(&self) -> bool {
        self.mode() != LockMode::NoRetention
    }

    /// Whether it protects its version at this time.
    #[must_use]
    pub fn is_in_force(&self, now_ms: i64) -> bool {
        self.is_held() || (self.has_retention() && self.until_ms > now_ms)
    }

    /// Whether its retention is at least as strict and as long as that of another lock.
    #[must_use]
    pub fn outlasts(&self, other: &Self) -> bool {
        !other.has_retention() || (self.mode() >= other.mode() && self.until_ms >= other.until_ms)
    }

    /// The refusal to delete or replace a volume that has retained versions.
    #[must_use]
    pub fn volume_refusal(name: &str) -> String {
        Reason::Retained.labeled(&format!("volume '{name}' has versions under retention or a legal hold"))
    }
}

impl Transact {
    /// The files whose locks it sets.
    #[must_use]
    pub fn locked(&self) -> &[u64] {
        self.locking.as_ref().map_or(&[], |it| it.inodes.as_slice())
    }

    /// Whether it overrides retention in governance mode.
    #[must_use]
    pub fn bypasses_governance(&self) -> bool {
        self.locking.as_ref().is_some_and(|it| it.bypasses_governance)
    }
}
