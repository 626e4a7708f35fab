//! The origin of a snapshot, which says who manages it. Its text is a stored format, and appears in JSON.

use std::fmt;

use crate::volume::Snapshot;

/// The creator of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// A user.
    User,
    /// The schedule with this name.
    Schedule(&'a str),
    /// Replication, on either side: `PEER:TOKEN`.
    Replication(&'a str),
    /// A running command: `SESSION:PARENT`. It may hold a half-changed tree, so `.snapshots` omits it.
    Temporary(&'a str),
    /// The CSI driver, with the volume's quota at the time.
    Kubernetes(&'a str),
    /// A restore, before it applies the archive with this encoded identity.
    RestoreBegun(&'a str),
    /// A restore, after it has applied that archive.
    RestoreDone(&'a str),
    /// A rollback, to save the state that an interrupted one has left.
    PartialRollback,
    /// The job of scheduled backups.
    Backup,
    /// A program that uses the library, or a later release.
    Other(&'a str),
}

const PARTIAL_ROLLBACK: &str = "partial-rollback";
const BACKUP: &str = "scheduled-backup";

impl<'a> Origin<'a> {
    /// Every text is an origin, and is displayed as itself.
    #[must_use]
    pub fn parse(text: &'a str) -> Self {
        let prefixed = [
            Self::Schedule,
            Self::Replication,
            Self::Temporary,
            Self::Kubernetes,
            Self::RestoreBegun,
            Self::RestoreDone,
        ];
        match text {
            "" => Self::User,
            PARTIAL_ROLLBACK => Self::PartialRollback,
            BACKUP => Self::Backup,
            _ => (prefixed.into_iter())
                .find_map(|kind| text.strip_prefix(kind("").parts().0).map(kind))
                .unwrap_or(Self::Other(text)),
        }
    }

    fn parts(self) -> (&'static str, &'a str) {
        match self {
            Self::User => ("", ""),
            Self::Schedule(rest) => ("schedule:", rest),
            Self::Replication(rest) => ("replication:", rest),
            Self::Temporary(rest) => ("temporary:", rest),
            Self::Kubernetes(rest) => ("csi:", rest),
            Self::RestoreBegun(rest) => ("restore:begun:", rest),
            Self::RestoreDone(rest) => ("restore:done:", rest),
            Self::PartialRollback => (PARTIAL_ROLLBACK, ""),
            Self::Backup => (BACKUP, ""),
            Self::Other(text) => ("", text),
        }
    }
}

impl fmt::Display for Origin<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (prefix, rest) = self.parts();
        write!(to, "{prefix}{rest}")
    }
}

impl Snapshot {
    /// Its creator.
    #[must_use]
    pub fn origin(&self) -> Origin<'_> {
        Origin::parse(&self.origin)
    }

    /// Whether a schedule has taken it, and will delete it.
    #[must_use]
    pub fn is_scheduled(&self) -> bool {
        matches!(self.origin(), Origin::Schedule(_))
    }

    /// Whether replication has taken it.
    #[must_use]
    pub fn is_for_replication(&self) -> bool {
        matches!(self.origin(), Origin::Replication(_))
    }

    /// Whether a running command uses it internally.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self.origin(), Origin::Temporary(_))
    }
}

#[cfg(test)]
mod tests {
    use super::Origin;

    #[test]
    fn stored_origins_keep_their_meaning_and_their_text() {
        let cases = [
            ("", Origin::User),
            ("schedule:a:b", Origin::Schedule("a:b")),
            ("replication:", Origin::Replication("")),
            ("temporary:7:1", Origin::Temporary("7:1")),
            ("csi:1024", Origin::Kubernetes("1024")),
            ("restore:begun:x", Origin::RestoreBegun("x")),
            ("restore:done:x", Origin::RestoreDone("x")),
            ("partial-rollback", Origin::PartialRollback),
            ("scheduled-backup", Origin::Backup),
            ("replication-test", Origin::Other("replication-test")),
        ];
        for (text, origin) in cases {
            assert_eq!((Origin::parse(text), origin.to_string().as_str()), (origin, text));
        }
    }
}
