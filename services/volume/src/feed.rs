//! Reads a volume's change feed, and reports what it has missed.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_client::FileSystem;
use holdfast_proto::bucket::Role;
use holdfast_proto::meta::Event;
use holdfast_proto::volume::{Actor, Change, ChangeKind};
use serde_json::{Value, json};

use crate::{as_path, with_path};

/// The pause of a reader that has seen all events.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The last event that was seen. A restored or recreated volume uses its sequence numbers again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the sentence describes the fields")]
pub struct Cursor {
    pub volume: u64,
    pub incarnation: u64,
    pub sequence: u64,
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}-{}-{}", self.volume, self.incarnation, self.sequence)
    }
}

impl std::str::FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split('-').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(volume), Ok(incarnation), Ok(sequence)] => Ok(Self { volume, incarnation, sequence }),
            _ => Err("expected a cursor that 'holdfast watch' has printed"),
        }
    }
}

/// One line of the feed.
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum Line {
    /// It only carries a cursor.
    Position,
    /// Changes were missed.
    Gap { reason: &'static str, text: String },
    /// A change.
    Change { time_ns: i64, change: Change, actor: Option<Box<Actor>> },
}

/// The same in the feed and the trash. Unknown parts are null.
#[must_use]
pub fn actor_json(Actor { credential, client, uid, principal }: &Actor) -> Value {
    let [credential, client, identity] =
        [credential, client, principal].map(|text| Some(text).filter(|it| !it.is_empty()));
    json!({ "credential": credential, "client": client, "uid": uid, "s3_identity": identity })
}

/// Adds the key of an escaped object or an older version to a JSON object.
#[must_use]
pub fn with_key(mut object: Value, role: &Role) -> Value {
    if let Role::Escaped(key) | Role::Version(key) = role {
        object["key"] = key.as_str().into();
        object["is_older_version"] = matches!(role, Role::Version(_)).into();
    }
    object
}

impl Line {
    /// The value of `event`.
    #[must_use]
    pub fn event(&self) -> String {
        match self {
            Self::Position => "position".to_owned(),
            Self::Gap { .. } => "gap".to_owned(),
            Self::Change { change, .. } => change.kind().as_str_name().to_lowercase(),
        }
    }

    /// Its form in JSON.
    #[must_use]
    pub fn json(&self, cursor: Cursor) -> Value {
        let mut value = match self {
            Self::Position => json!({}),
            Self::Gap { reason, .. } => json!({ "reason": reason }),
            Self::Change { time_ns, change, actor } => {
                let (inode, is_directory, actor) =
                    (change.inode, change.is_directory, actor.as_deref().map(actor_json));
                let value = json!({ "time_ns": time_ns, "inode": inode, "is_directory": is_directory, "actor": actor });
                let value =
                    with_key(with_path(value, "path", as_path(&change.path)), &Role::of(&change.path, is_directory));
                if change.kind() == ChangeKind::Rename {
                    with_path(value, "old_path", as_path(&change.old_path))
                } else {
                    value
                }
            }
        };
        (value["event"], value["cursor"]) = (self.event().into(), cursor.to_string().into());
        value
    }
}

/// A position in the feed of one volume.
pub struct Reader<'a> {
    fs: &'a FileSystem,
    volume: &'a str,
    /// The last event that it has read.
    pub cursor: Cursor,
}

impl<'a> Reader<'a> {
    /// Begins at the latest event. Fails while the feed is off.
    pub async fn open(fs: &'a FileSystem, volume: &'a str) -> Result<Self> {
        let summary = fs.summary().await?;
        ensure!(
            summary.policy.is_some_and(|it| it.has_feed),
            "the change feed is off; turn it on with: holdfast volume set {volume} --change-feed on"
        );
        let cursor =
            Cursor { volume: fs.identity().1.0, incarnation: summary.incarnation, sequence: summary.last_event };
        Ok(Self { fs, volume, cursor })
    }

    /// Goes back to a cursor of this feed. For any other it stays, and returns a gap.
    pub fn resume(&mut self, from: Cursor) -> Line {
        let Cursor { volume, incarnation, sequence } = self.cursor;
        if (from.volume, from.incarnation) == (volume, incarnation) && from.sequence <= sequence {
            self.cursor = from;
            return Line::Position;
        }
        Line::Gap {
            reason: "reset",
            text: "the cursor is from another volume, or from before a metadata import".into(),
        }
    }

    /// The lines of the next page. The cursor does not move if there is no event.
    pub async fn read(&mut self) -> Result<Vec<(Cursor, Line)>> {
        let mut lines = Vec::new();
        for Event { sequence, time_ns, change, object, actor } in self.fs.events_after(self.cursor.sequence).await? {
            let is_gap = change.is_none() && object.is_none();
            if is_gap && !lines.is_empty() {
                break;
            } else if is_gap {
                // A gap is reported only when it has ended. Otherwise the reader would scan too early.
                Self::open(self.fs, self.volume).await?;
            }
            if let lost_count @ 1.. = sequence.saturating_sub(self.cursor.sequence + 1) {
                let gap = Line::Gap { reason: "overflow", text: format!("{lost_count} events are no longer kept") };
                lines.push((Cursor { sequence: sequence - 1, ..self.cursor }, gap));
            }
            self.cursor.sequence = sequence;
            let gap = || Line::Gap { reason: "unrecorded", text: "the feed was off, or a path was too long".into() };
            let line = change.map(|change| Line::Change { time_ns, change, actor }).or_else(|| is_gap.then(gap));
            lines.extend(line.map(|line| (self.cursor, line)));
        }
        Ok(lines)
    }
}
