//! The files of [backlogs](crate::core::backlog): an encoded append message, followed by its CRC32C.

use std::io;

use bytes::Bytes;
use holdfast_common::RaftGroupId;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};
use holdfast_storage::Directory;

use crate::core::backlog::{Action, BacklogJob, Entries, Outcome};
use crate::reserve::Reserve;
use crate::turn::Input;

/// Does a job, and returns its result for the core.
pub(crate) fn run<P, R>(
    disk: &dyn Directory,
    reserve: &Reserve,
    group: RaftGroupId,
    job: BacklogJob,
) -> Option<Input<P, R>> {
    // Every release removes files with this prefix and suffix at startup.
    let (file, name) = (job.file, format!("incoming-backlog-{:016x}-{:016x}.part", group.0, job.file));
    let done = match job.action {
        Action::Write(entries) => write(disk, &name, &entries).map(|()| Some(Outcome::Written)),
        Action::Read => read(disk, &name).map(|entries| Some(Outcome::Read(entries))),
        Action::Remove => {
            // On Btrfs, even a removal needs space.
            let removed = disk.discard(&name).inspect_err(|_| reserve.remove_later(vec![name.clone()]));
            removed.and_then(|()| disk.sync_names()).map(|()| None)
        }
    };
    let outcome = done.unwrap_or_else(|error| {
        tracing::warn!(%group, %name, %error, "cannot access log entries kept for a follower; it may need a new snapshot");
        Some(Outcome::Failed)
    })?;
    Some(Input::Backlog { group, file, outcome })
}

fn write(disk: &dyn Directory, name: &str, entries: &Entries) -> io::Result<()> {
    let mut bytes = Vec::from(entries.encode());
    append_crc32c(&mut bytes);
    let file = disk.create_empty(name)?;
    file.write_at(0, &bytes)?;
    // A sync of the log would otherwise wait for a flush of many spans.
    file.sync_data()
}

fn read(disk: &dyn Directory, name: &str) -> io::Result<Entries> {
    let bytes = Bytes::from(disk.read(name)?);
    let entries = strip_crc32c(&bytes).and_then(|body| Entries::decode(&bytes.slice_ref(body)));
    entries.ok_or_else(|| io::Error::other("the file is damaged"))
}

#[cfg(test)]
mod tests {
    use holdfast_storage::simulated::{Fault, SimulatedDisk};

    use super::*;

    #[test]
    fn a_file_that_cannot_be_removed_at_first_is_removed_later() {
        let disk = SimulatedDisk::default();
        let reserve = Reserve::open(disk.root()).unwrap();
        disk.root().create_empty("incoming-backlog-0000000000000002-0000000000000001.part").unwrap();
        disk.fail_all(Fault::Remove(libc::ENOSPC));
        run::<u64, u64>(&*disk.root(), &reserve, RaftGroupId(2), BacklogJob { file: 1, action: Action::Remove });
        assert_eq!(disk.root().list().unwrap().len(), 1);
        disk.fail_no_more();
        reserve.retry_removals();
        assert!(disk.root().list().unwrap().is_empty());
    }
}
