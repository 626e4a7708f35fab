//! Contents of a log, and their bytes (docs/internals/formats/log.md). Pure. Knows nothing of raft-rs.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use holdfast_common::{LogIndex, RaftGroupId, ReplicaId, Term};

use crate::members::Members;

/// One entry of a Raft group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    /// Raft's entry type: 0 is a command.
    pub(crate) kind: u8,
    pub(crate) data: Bytes,
}

/// Promises of a replica: its term, vote and commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct HardState {
    pub(crate) term: Term,
    pub(crate) vote: u64,
    pub(crate) commit: LogIndex,
}

/// The current snapshot of a Raft group; index 0 is the empty state machine, which has no file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct SnapshotMark {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    /// Number in the file's name.
    pub(crate) file: u64,
    /// Its size, without the dead bytes of its page files.
    pub(crate) bytes: u64,
    /// The part of that which the next snapshot is expected to share. It is not logged.
    pub(crate) reused_bytes: u64,
    /// Bytes of its page files that it does not use. Not logged either.
    pub(crate) dead_bytes: u64,
}

impl SnapshotMark {
    /// The bytes that the next snapshot is expected to write.
    pub(crate) fn cost_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.reused_bytes)
    }

    /// Whether it takes the place of another one: it is of a later state, or of the same one in a newer file.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        (self.index, self.file) > (other.index, other.file)
    }
}

/// Everything of a group but its entries: creates it, makes a snapshot current, or carries it forward.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupState {
    pub(crate) hard: HardState,
    pub(crate) snapshot: SnapshotMark,
    /// The snapshot came from the leader: entries before this record are no part of its history.
    pub(crate) installed: bool,
    /// Replicas of this Raft group that the node had before.
    pub(crate) earlier_count: u16,
    /// As of the snapshot.
    pub(crate) members: Members,
}

impl GroupState {
    /// Whether its members never changed, and this is the node's first replica: then older versions can read it.
    fn is_as_founded(&self) -> bool {
        let Members { outgoing, plan, .. } = &self.members;
        (self.earlier_count, *plan, outgoing.is_empty()) == (0, 0, true)
    }
}

/// One record of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    Group(RaftGroupId, GroupState),
    Drop(RaftGroupId),
    Hard(RaftGroupId, HardState),
    /// Consecutive entries, not none; they replace whatever the group has from the first one's index on.
    Entries(RaftGroupId, Vec<LogEntry>),
    /// All entries of a group once more, so that older segments may go. They may take several records, in order and with nothing
    /// of their group between them; they count only when the last one is there, because each by itself would cut off what
    /// follows it.
    Carry(RaftGroupId, Vec<LogEntry>, IsLast),
}

/// Whether a part of a carry is its last one.
pub(crate) type IsLast = bool;

const GROUP: u8 = 1;
const DROP: u8 = 2;
const HARD: u8 = 3;
const ENTRIES: u8 = 4;
const CARRY: u8 = 5;
const CHANGED_GROUP: u8 = 6;

/// No index, current term or number of a file gets beyond it.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;
/// Bytes an entry takes beside its data.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 13;

/// The bytes are not records, though their checksum is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed record: {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);

impl Record {
    /// The Raft group whose record it is.
    pub(crate) fn group(&self) -> RaftGroupId {
        match self {
            Self::Group(group, _)
            | Self::Drop(group)
            | Self::Hard(group, _)
            | Self::Entries(group, _)
            | Self::Carry(group, ..) => *group,
        }
    }

    /// Whether all that is counted on from its numbers stays far from an overflow, and a group can have its members.
    pub(crate) fn is_possible(&self) -> bool {
        let of_hard = |hard: &HardState| hard.term.0.max(hard.commit.0);
        let highest = match self {
            Self::Group(_, state) if !state.members.are_possible() => return false,
            Self::Group(_, GroupState { hard, snapshot, .. }) => of_hard(hard).max(snapshot.index.0).max(snapshot.file),
            Self::Drop(_) => 0,
            Self::Hard(_, hard) => of_hard(hard),
            Self::Entries(_, entries) | Self::Carry(_, entries, _) => entries.last().map_or(0, |entry| entry.index.0),
        };
        highest <= NUMBER_MAX
    }

    /// Upper bound of the bytes that [`Self::encode`] adds.
    pub(crate) fn encoded_bytes(&self) -> usize {
        9 + match self {
            Self::Group(_, GroupState { members: Members { voters, outgoing, learners, .. }, .. }) => {
                73 + 8 * (voters.len() + outgoing.len() + learners.len())
            }
            Self::Drop(_) => 0,
            Self::Hard(..) => 24,
            Self::Entries(_, entries) | Self::Carry(_, entries, _) => {
                13 + entries.iter().map(|e| ENTRY_OVERHEAD_BYTES + e.data.len()).sum::<usize>()
            }
        }
    }

    /// Divides entries into records of at most `bytes_max`, or of one entry.
    pub(crate) fn split(self, bytes_max: usize) -> Vec<Self> {
        let whole = self.encoded_bytes() <= bytes_max;
        let (group, entries, carry) = match self {
            Self::Entries(group, entries) if !whole => (group, entries, None),
            Self::Carry(group, entries, is_last) if !whole => (group, entries, Some(is_last)),
            other => return vec![other],
        };
        let mut parts: Vec<Vec<LogEntry>> = vec![Vec::new()];
        let mut used = 0;
        for entry in entries {
            let bytes = ENTRY_OVERHEAD_BYTES + entry.data.len();
            if used > 0 && 22 + used + bytes > bytes_max {
                parts.push(Vec::new());
                used = 0;
            }
            used += bytes;
            parts.last_mut().expect("never empty").push(entry);
        }
        let last = parts.len() - 1;
        let numbered = parts.into_iter().enumerate();
        let part = |(number, part)| match carry {
            Some(is_last) => Self::Carry(group, part, is_last && number == last),
            None => Self::Entries(group, part),
        };
        numbered.map(part).collect()
    }

    pub(crate) fn encode(&self, to: &mut Vec<u8>) {
        match self {
            Self::Group(group, state) => {
                let is_as_founded = state.is_as_founded();
                head(to, if is_as_founded { GROUP } else { CHANGED_GROUP }, *group);
                hard(to, &state.hard);
                let snapshot = &state.snapshot;
                for number in [snapshot.index.0, snapshot.term.0, snapshot.file, snapshot.bytes] {
                    to.put_u64_le(number);
                }
                to.put_u8(u8::from(state.installed));
                let Members { voters, outgoing, learners, plan } = &state.members;
                put_replicas(to, voters);
                put_replicas(to, learners);
                if !is_as_founded {
                    put_replicas(to, outgoing);
                    to.put_u64_le(*plan);
                    to.put_u16_le(state.earlier_count);
                }
            }
            Self::Drop(group) => head(to, DROP, *group),
            Self::Hard(group, state) => {
                head(to, HARD, *group);
                hard(to, state);
            }
            Self::Entries(group, entries) => {
                head(to, ENTRIES, *group);
                put_entries(to, entries);
            }
            Self::Carry(group, entries, is_last) => {
                head(to, CARRY, *group);
                to.put_u8(u8::from(*is_last));
                put_entries(to, entries);
            }
        }
    }

    /// Reads one record off the front.
    pub(crate) fn decode(from: &mut Bytes) -> Result<Self, Malformed> {
        let kind = from.try_get_u8()?;
        let group = RaftGroupId(from.try_get_u64_le()?);
        match kind {
            GROUP => decode_group(group, from, true),
            CHANGED_GROUP => decode_group(group, from, false),
            DROP => Ok(Self::Drop(group)),
            HARD => Ok(Self::Hard(group, decode_hard(from)?)),
            ENTRIES => Ok(Self::Entries(group, decode_entries(from)?)),
            CARRY => {
                let is_last = decode_flag(from)?;
                Ok(Self::Carry(group, decode_entries(from)?, is_last))
            }
            _ => Err(Malformed("unknown kind")),
        }
    }
}

fn head(to: &mut Vec<u8>, kind: u8, group: RaftGroupId) {
    to.put_u8(kind);
    to.put_u64_le(group.0);
}

fn hard(to: &mut Vec<u8>, state: &HardState) {
    to.put_u64_le(state.term.0);
    to.put_u64_le(state.vote);
    to.put_u64_le(state.commit.0);
}

fn put_replicas(to: &mut Vec<u8>, replicas: &[ReplicaId]) {
    to.put_u16_le(u16::try_from(replicas.len()).expect("a group has few members"));
    replicas.iter().for_each(|replica| to.put_u64_le(replica.0));
}

fn put_entries(to: &mut Vec<u8>, entries: &[LogEntry]) {
    to.put_u64_le(entries.first().map_or(LogIndex::ZERO, |e| e.index).0);
    to.put_u32_le(u32::try_from(entries.len()).expect("a batch is bounded"));
    for entry in entries {
        to.put_u64_le(entry.term.0);
        to.put_u8(entry.kind);
        to.put_u32_le(u32::try_from(entry.data.len()).expect("a batch is bounded"));
        to.put_slice(&entry.data);
    }
}

fn decode_flag(from: &mut Bytes) -> Result<bool, Malformed> {
    match from.try_get_u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed("flag")),
    }
}

impl From<TryGetError> for Malformed {
    fn from(_: TryGetError) -> Self {
        Self("too short")
    }
}

fn decode_hard(from: &mut Bytes) -> Result<HardState, Malformed> {
    let (term, vote) = (Term(from.try_get_u64_le()?), from.try_get_u64_le()?);
    Ok(HardState { term, vote, commit: LogIndex(from.try_get_u64_le()?) })
}

fn decode_group(group: RaftGroupId, from: &mut Bytes, is_as_founded: bool) -> Result<Record, Malformed> {
    let hard = decode_hard(from)?;
    let snapshot = SnapshotMark {
        index: LogIndex(from.try_get_u64_le()?),
        term: Term(from.try_get_u64_le()?),
        file: from.try_get_u64_le()?,
        bytes: from.try_get_u64_le()?,
        reused_bytes: 0,
        dead_bytes: 0,
    };
    let installed = decode_flag(from)?;
    let (voters, learners) = (decode_replicas(from)?, decode_replicas(from)?);
    let mut state = GroupState {
        hard,
        snapshot,
        installed,
        earlier_count: 0,
        members: Members { voters, learners, ..Members::default() },
    };
    if !is_as_founded {
        state.members.outgoing = decode_replicas(from)?;
        (state.members.plan, state.earlier_count) = (from.try_get_u64_le()?, from.try_get_u16_le()?);
    }
    Ok(Record::Group(group, state))
}

fn decode_replicas(from: &mut Bytes) -> Result<Vec<ReplicaId>, Malformed> {
    (0..from.try_get_u16_le()?).map(|_| Ok(ReplicaId(from.try_get_u64_le()?))).collect()
}

fn decode_entries(from: &mut Bytes) -> Result<Vec<LogEntry>, Malformed> {
    let first = from.try_get_u64_le()?;
    let count = from.try_get_u32_le()?;
    if count == 0 || first == 0 || first.checked_add(u64::from(count)).is_none() {
        return Err(Malformed("entries"));
    }
    let mut entries = Vec::with_capacity((count as usize).min(from.remaining() / ENTRY_OVERHEAD_BYTES));
    for index in first..first + u64::from(count) {
        let term = Term(from.try_get_u64_le()?);
        let kind = from.try_get_u8()?;
        let length = from.try_get_u32_le()? as usize;
        // A copy, so that one entry kept in memory does not keep its whole segment there.
        let data = Bytes::copy_from_slice(from.get(..length).ok_or(Malformed("too short"))?);
        from.advance(length);
        entries.push(LogEntry { index: LogIndex(index), term, kind, data });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(crate) fn any_record() -> impl Strategy<Value = Record> {
        let hard = || {
            (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(term, vote, commit)| HardState {
                term: Term(term),
                vote,
                commit: LogIndex(commit),
            })
        };
        let replicas = || prop::collection::vec(any::<u64>().prop_map(ReplicaId), 0..4);
        let members = (replicas(), replicas(), replicas(), 0..3u64)
            .prop_map(|(voters, outgoing, learners, plan)| Members { voters, outgoing, learners, plan });
        let state = (hard(), any::<[u64; 4]>(), any::<bool>(), 0..3u16, members).prop_map(
            |(hard, [index, term, file, bytes], installed, earlier_count, members)| GroupState {
                hard,
                snapshot: SnapshotMark {
                    index: LogIndex(index),
                    term: Term(term),
                    file,
                    bytes,
                    reused_bytes: 0,
                    dead_bytes: 0,
                },
                installed,
                earlier_count,
                members,
            },
        );
        let entries = (1..1u64 << 60, prop::collection::vec((any::<u64>(), any::<u8>(), any::<Vec<u8>>()), 1..5))
            .prop_map(|(first, list)| {
                list.into_iter()
                    .zip(first..)
                    .map(|((term, kind, data), index)| LogEntry {
                        index: LogIndex(index),
                        term: Term(term),
                        kind,
                        data: data.into(),
                    })
                    .collect::<Vec<_>>()
            });
        prop_oneof![
            (any::<u64>(), state).prop_map(|(g, s)| Record::Group(RaftGroupId(g), s)),
            any::<u64>().prop_map(|g| Record::Drop(RaftGroupId(g))),
            (any::<u64>(), hard()).prop_map(|(g, h)| Record::Hard(RaftGroupId(g), h)),
            (any::<u64>(), entries.clone()).prop_map(|(g, e)| Record::Entries(RaftGroupId(g), e)),
            (any::<u64>(), entries, any::<bool>()).prop_map(|(g, e, last)| Record::Carry(RaftGroupId(g), e, last)),
        ]
    }

    proptest! {
        #[test]
        fn a_record_reads_back_and_is_no_longer_than_announced(record in any_record()) {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            prop_assert!(bytes.len() <= record.encoded_bytes());
            let mut from = Bytes::from(bytes);
            prop_assert_eq!(Record::decode(&mut from), Ok(record));
            prop_assert!(from.is_empty());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in any::<Vec<u8>>()) {
            let _ = Record::decode(&mut Bytes::from(bytes));
        }
    }
}
