//! The fill level of quotas, and the limits of purge rules.

use crate::volume::{Account, AccountKind, PurgeRule, Quota};

impl Account {
    /// Its name in messages. That of a directory has no path.
    #[must_use]
    pub fn owner_name(&self) -> String {
        match self.kind() {
            AccountKind::Directory => format!("directory {}", self.id),
            AccountKind::User => format!("user {}", self.id),
            AccountKind::Group => format!("group {}", self.id),
            AccountKind::DefaultUser => "the default user".to_owned(),
        }
    }
}

impl Quota {
    /// From this level on, `status` and the alerts name a quota.
    pub const NEARLY_FULL_PERCENT: u64 = 90;

    /// The use of its bytes or its inodes, whichever is higher. `None` if it has no limit.
    #[must_use]
    pub fn percent(&self) -> Option<u64> {
        let of = |used: u64, limit: u64| (u128::from(used) * 100).checked_div(limit.into());
        let percent = of(self.used_bytes, self.limit_bytes).max(of(self.used_inodes, self.limit_inodes))?;
        Some(percent.try_into().unwrap_or(u64::MAX))
    }

    /// Its account and limits, as they were set.
    #[must_use]
    pub fn limits(&self) -> Self {
        Self {
            account: self.account,
            limit_bytes: self.limit_bytes,
            limit_inodes: self.limit_inodes,
            ..Self::default()
        }
    }
}

impl PurgeRule {
    /// The most rules of a volume.
    pub const COUNT_MAX: usize = 256;
}
