//! The settings of a volume that are single values in its [`Policy`].
//!
//! Each is declared once. Its option of `volume create` and `volume set`, its row and JSON field in `volume show`, its audit record,
//! and its way into replicas and backups follow from the declaration.

use crate::volume::{Policy, Replica};
use holdfast_common::limits::{SESSION_LIMIT_S, SESSION_TIMEOUT_S};

/// The meaning of a setting's number. 0 is always the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A time; 0 is `off`.
    Seconds,
    /// A time within these bounds, in seconds.
    #[allow(missing_docs, reason = "the sentence names the fields")]
    Timeout { default: u64, min: u64, max: u64 },
    /// A size; 0 is `none`.
    Bytes,
    /// `on` or `off`, and a boolean in JSON.
    Switch,
    /// The index of one of these actions, and its word in JSON.
    Action(&'static [&'static str]),
}

/// The declaration of a setting.
#[derive(Debug)]
pub struct Setting {
    /// The long option, without its hyphens.
    pub option: &'static str,
    /// The help of the option.
    pub help: &'static str,
    /// Its name in messages.
    pub label: &'static str,
    /// Its field in JSON.
    pub key: &'static str,
    /// The meaning of its value.
    pub unit: Unit,
    /// The bit of [`Replica::own_settings`] which says that a replica has chosen the value itself. It is a stored format.
    pub own_bit: u32,
    /// Reads it.
    pub get: fn(&Policy) -> u64,
    /// Changes it.
    pub set: fn(&mut Policy, u64),
}

/// The retention of deleted files.
pub const TRASH: Setting = Setting {
    option: "trash",
    help: "Keep deleted files for this long, such as 7d; 'off' empties the trash",
    label: "trash",
    key: "trash_s",
    unit: Unit::Seconds,
    own_bit: 1,
    get: |policy| policy.trash_s,
    set: |policy, value| policy.trash_s = value,
};

/// The size limit of the trash.
pub const TRASH_SIZE: Setting = Setting {
    option: "trash-size",
    help: "Size limit of the trash, or 'off'; the user with the most in it loses their oldest entries",
    label: "trash limit",
    key: "trash_limit_bytes",
    unit: Unit::Bytes,
    own_bit: 2,
    get: |policy| policy.trash_limit_bytes,
    set: |policy, value| policy.trash_limit_bytes = value,
};

/// Whether the trash is purged early on full disks.
pub const TRASH_WHEN_FULL: Setting = Setting {
    option: "trash-when-full",
    help: "Action for unexpired trash entries when the disks are nearly full",
    label: "trash if full",
    key: "trash_when_full",
    unit: Unit::Action(&["keep", "purge"]),
    own_bit: 4,
    get: |policy| policy.trash_yields.into(),
    set: |policy, value| policy.trash_yields = value != 0,
};

const CHANGE_FEED: Setting = Setting {
    option: "change-feed",
    help: "Whether changes are recorded for 'holdfast watch'",
    label: "change feed",
    key: "change_feed",
    unit: Unit::Switch,
    own_bit: 8,
    get: |policy| policy.has_feed.into(),
    set: |policy, value| policy.has_feed = value != 0,
};

const S3_EVENTS: Setting = Setting {
    option: "s3-events",
    help: "Whether changes through mounts raise the S3 events of the bucket",
    label: "S3 events",
    key: "s3_events",
    unit: Unit::Switch,
    own_bit: 128,
    get: |policy| policy.raises_events().into(),
    set: |policy, value| policy.raises_events = Some(value != 0),
};

/// The silence after which a session is suspended.
pub const SESSION_TIMEOUT: Setting = Setting {
    option: "session-timeout",
    help: "How long others wait for the locks and files of a silent client, from 11s (the default) to 1h",
    label: "session wait",
    key: "session_timeout_s",
    unit: Unit::Timeout { default: SESSION_TIMEOUT_S, min: SESSION_TIMEOUT_S, max: 3600 },
    own_bit: 32,
    get: |policy| policy.sessions.unwrap_or_default().timeout_s,
    set: |policy, value| policy.sessions.get_or_insert_default().timeout_s = value,
};

/// The silence after which a session ends.
pub const SESSION_LIMIT: Setting = Setting {
    option: "session-limit",
    help: "How long a silent client keeps what no other client needs, from 11s to 7d [default: 2h]",
    label: "session limit",
    key: "session_limit_s",
    unit: Unit::Timeout { default: SESSION_LIMIT_S, min: SESSION_TIMEOUT_S, max: 7 * 24 * 3600 },
    own_bit: 64,
    get: |policy| policy.sessions.unwrap_or_default().limit_s,
    set: |policy, value| policy.sessions.get_or_insert_default().limit_s = value,
};

/// All of them, in the order in which they are shown.
pub const ALL: &[Setting] =
    &[TRASH, TRASH_SIZE, TRASH_WHEN_FULL, CHANGE_FEED, S3_EVENTS, SESSION_TIMEOUT, SESSION_LIMIT];

const _: () = {
    let (mut used, mut index) = (Replica::OWN_RATES, 0);
    while index < ALL.len() {
        assert!(ALL[index].own_bit.is_power_of_two() && used & ALL[index].own_bit == 0);
        used |= ALL[index].own_bit;
        index += 1;
    }
};

impl Setting {
    /// The value that applies under a policy. A timeout has its default in place of 0, and keeps its bounds.
    #[must_use]
    pub fn effective(&self, policy: &Policy) -> u64 {
        match (self.unit, (self.get)(policy)) {
            (Unit::Timeout { default, .. }, 0) => default,
            (Unit::Timeout { min, max, .. }, value) => value.clamp(min, max),
            (_, value) => value,
        }
    }

    /// Its value in a policy, exactly and with its unit.
    #[must_use]
    pub fn exact_text(&self, policy: &Policy) -> String {
        let value = self.effective(policy);
        let word = |words: &[&str]| usize::try_from(value).ok().and_then(|it| words.get(it)).map(|it| (*it).to_owned());
        match self.unit {
            Unit::Seconds | Unit::Timeout { .. } => format!("{value} s"),
            Unit::Bytes => format!("{value} bytes"),
            Unit::Switch => word(&["off", "on"]).unwrap_or_default(),
            Unit::Action(words) => word(words).unwrap_or_else(|| value.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_single_value_of_a_policy_is_declared() {
        let mut policy = Policy::default();
        ALL.iter().for_each(|setting| (setting.set)(&mut policy, 1));
        // Exhaustive, so that a new field must be declared, or listed here as one with code of its own.
        let Policy {
            trash_s,
            trash_limit_bytes,
            trash_yields,
            has_feed,
            raises_events,
            sessions,
            has_trash_limits: _,
            rates: _,
            backups: _,
            version: _,
            mode: _,
            replica: _,
            replications: _,
        } = policy;
        assert_eq!((trash_s, trash_limit_bytes, trash_yields, has_feed), (1, 1, true, true));
        assert_eq!(raises_events, Some(true));
        assert_eq!(sessions, Some(crate::volume::SessionPolicy { timeout_s: 1, limit_s: 1 }));
    }

    #[test]
    fn each_setting_has_a_field_of_its_own() {
        for changed in ALL {
            let mut policy = Policy::default();
            (changed.set)(&mut policy, 1);
            for setting in ALL {
                assert_eq!((setting.get)(&policy), u64::from(setting.key == changed.key), "{}", changed.key);
            }
        }
    }
}
