//! Writes a command into the logs of stopped nodes, for tests of a command that no leader would propose.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_common::{RaftGroupId, Term};
use holdfast_storage::RealDirectory;

use crate::config::{ExpectedLog, LOG_DIRECTORY};
use crate::core::wire::COMMAND;
use crate::formatting::options;
use crate::log::record::{HardState, LogEntry, Record};
use crate::log::{Log, LogOptions};

const SEGMENT_BYTES: u32 = 1 << 20;

/// Does to all replicas of `group` what the leader of a new term would: makes their logs equal, and appends `command`.
///
/// # Errors
/// A log cannot be opened or written, or lacks the group.
pub fn append_to_stopped(directories: &[PathBuf], group: RaftGroupId, command: Bytes) -> io::Result<()> {
    let failed = |error: &dyn ToString| io::Error::other(error.to_string());
    let mut replicas = Vec::new();
    for directory in directories {
        let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..options([0; 16], ExpectedLog::Any) };
        let disk = Arc::new(RealDirectory::new(&directory.join(LOG_DIRECTORY)));
        let (log, mut groups) = Log::open(disk, options).map_err(|error| failed(&error))?;
        replicas.push((log, groups.remove(&group).ok_or(io::ErrorKind::NotFound)?));
    }
    let ends = replicas.iter().map(|(_, it)| {
        (it.entries.last().map_or((it.before.1, it.before.0), |last| (last.term, last.index)), &it.entries)
    });
    let ((_, last), entries) = ends.max_by_key(|(end, _)| *end).ok_or(io::ErrorKind::NotFound)?;
    let term = Term(replicas.iter().map(|(_, it)| it.state.hard.term.0).max().unwrap_or(0) + 1);
    let entries = [&entries[..], &[LogEntry { index: last.next(), term, kind: COMMAND, data: command }]].concat();
    for (log, replica) in &mut replicas {
        let commit = replica.state.hard.commit.max(replica.state.snapshot.index);
        let uncommitted = entries.iter().filter(|entry| entry.index > commit).cloned().collect();
        let records =
            vec![Record::Hard(group, HardState { term, vote: 0, commit }), Record::Entries(group, uncommitted)];
        log.append(records).and_then(|()| log.sync()).map_err(|error| failed(&error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use holdfast_common::LogIndex;

    use super::*;
    use crate::{Broken, Plan, Snapshot, StateMachine, StopReason, read_groups, seed_log};

    /// The bytes of all commands. It panics after it has taken in a `!`.
    #[derive(Clone, Default)]
    struct Text(Vec<u8>);

    impl StateMachine for Text {
        fn apply(&mut self, _: LogIndex, command: &[u8]) -> Result<Bytes, Broken> {
            self.0.extend(command);
            assert_ne!(command, b"!");
            Ok(Bytes::new())
        }

        fn snapshot(&self) -> Box<dyn Snapshot> {
            Box::new(self.clone())
        }

        fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken> {
            from.read_to_end(&mut self.0).map(drop).map_err(|error| Broken(error.to_string()))
        }
    }

    impl Snapshot for Text {
        fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
            to.write_all(&self.0)
        }
    }

    #[test]
    fn each_replica_replays_to_the_state_before_a_command_that_panics_half_way() {
        let (temporary, group) = (tempfile::tempdir().unwrap(), RaftGroupId(7));
        let directories = ["ahead", "behind"].map(|name| temporary.path().join(name));
        for directory in &directories {
            let plan = Plan { number: 1, voters: vec![holdfast_common::ReplicaId(1)] };
            seed_log(directory, group, plan, &Text(b"a".to_vec())).unwrap();
        }
        append_to_stopped(&directories[..1], group, Bytes::from("b")).unwrap();
        for command in ["!", "c"] {
            append_to_stopped(&directories, group, Bytes::from(command)).unwrap();
        }
        for directory in &directories {
            let stored = read_groups(directory, ExpectedLog::Any).unwrap().remove(0);
            let rebuilt = stored.replay(stored.last_index(), Text::default).unwrap();
            assert_eq!(
                (&rebuilt.state.0[..], rebuilt.index, stored.last_index()),
                (&b"ab"[..], LogIndex(2), LogIndex(4))
            );
            assert!(matches!(rebuilt.failure, Some(StopReason::ApplyPanicked { index: LogIndex(3), .. })));
        }
    }
}
