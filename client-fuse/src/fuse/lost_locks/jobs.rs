//! Decides which processes belong to a job that has lost a lock. Pure.
//!
//! The kernel shows which files a process has open, but not through which handles. The threads that opened the handles tell a
//! lost lock's descriptors from others of the same file, such as those of the next job. A descriptor that is in doubt counts as lost.
//!
//! A process that has outlived its parent shows no ancestry, but keeps its session and its cgroup. Doubt counts against it too.

use crate::mountinfo::Device;

/// A longer line of ancestors is taken for a loop, which a reused process ID can cause.
const ANCESTORS_MAX: usize = 1024;

/// The processes of the host.
pub(super) trait Processes {
    /// The process of a thread, and its parent, which is 0 at the top. `None` if it is not visible.
    fn ids(&self, thread: u32) -> Option<(u32, u32)>;

    /// The number of its descriptors of a file. `None` if they are not visible.
    fn descriptors_count(&self, process: u32, file: &LockedFile) -> Option<usize>;

    /// `None` if it is not visible.
    fn origin(&self, process: u32) -> Option<Origin>;
}

/// The properties that a process keeps when another adopts it.
pub(super) struct Origin {
    pub(super) session: u32,
    pub(super) cgroup: Vec<u8>,
    /// The clock tick of its start, and its ID.
    pub(super) started: (u64, u32),
}

/// The thread that opened a handle.
#[derive(Clone, Copy)]
pub(super) struct Opener {
    pub(super) thread: u32,
    /// The handle has lost a lock.
    pub(super) has_lost: bool,
}

/// A file on which a lock was lost.
pub(super) struct LockedFile {
    /// Of this mount, or of a former one.
    pub(super) device: Device,
    pub(super) inode: u64,
    /// Of its handles, as far as they are known.
    pub(super) openers: Vec<Opener>,
}

/// The process of a thread and its ancestors, nearest first. `None` if one exits meanwhile, and could hide the others.
fn lineage(processes: &impl Processes, thread: u32) -> Option<Vec<u32>> {
    let (mut line, mut next) = (Vec::new(), thread);
    while line.len() < ANCESTORS_MAX {
        let (process, parent) = processes.ids(next)?;
        line.push(process);
        if parent == 0 {
            return Some(line);
        }
        next = parent;
    }
    None
}

/// Whether a process has a descriptor of the lost lock. `None` if its descriptors are not visible, and it did not open the lock's.
pub(super) fn holds(processes: &impl Processes, process: u32, file: &LockedFile) -> Option<bool> {
    let opened_by = |process: u32| {
        let is_its = |opener: &&Opener| processes.ids(opener.thread).is_some_and(|(id, _)| id == process);
        Vec::from_iter(file.openers.iter().filter(is_its).map(|opener| opener.has_lost))
    };
    let Some(count) = processes.descriptors_count(process, file) else {
        return opened_by(process).contains(&true).then_some(true);
    };
    let mut intact_count = 0;
    // The nearest openers explain its descriptors.
    for handles in lineage(processes, process).filter(|_| count > 0).into_iter().flatten().map(opened_by) {
        intact_count += handles.len();
        if handles.contains(&true) || intact_count >= count {
            return Some(handles.contains(&true));
        }
    }
    Some(count > 0)
}

/// Whether a line of ancestors leaves a holder's session or cgroup at a process that is younger than the holder. That one did not
/// found it, so it has lost its parent.
fn has_orphan(processes: &impl Processes, line: &[u32], holders: &[Origin]) -> bool {
    let line = Vec::from_iter(line.iter().filter_map(|process| processes.origin(*process)));
    holders.iter().any(|holder| {
        let tops =
            [line.iter().rfind(|it| it.session == holder.session), line.iter().rfind(|it| it.cgroup == holder.cgroup)];
        tops.into_iter().flatten().any(|top| top.started > holder.started)
    })
}

/// Whether a thread is known to belong to no such job. A mount without privileges sees no descriptors of ancestors such as sshd.
pub(super) fn is_bystander(processes: &impl Processes, thread: u32, files: &[LockedFile], holders: &[Origin]) -> bool {
    let line = lineage(processes, thread).or_else(|| lineage(processes, thread));
    let Some((own, ancestors)) = line.as_deref().and_then(<[u32]>::split_first) else { return false };
    let is_apart = |file| {
        holds(processes, *own, file) == Some(false)
            && ancestors.iter().all(|it| holds(processes, *it, file) != Some(true))
    };
    files.iter().all(is_apart) && !has_orphan(processes, line.as_deref().unwrap_or_default(), holders)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICE: Device = Device { major: 0, minor: 52 };

    /// Each process with its parent and its descriptors of the locked file. Thread N + 100 belongs to process N.
    /// They have started in the order of their IDs. Those above 1 share a session up to 5, and a cgroup up to 7.
    struct Host(&'static [(u32, u32, Option<usize>)]);

    impl Processes for Host {
        fn ids(&self, thread: u32) -> Option<(u32, u32)> {
            self.0.iter().find(|it| it.0 == thread % 100).map(|it| (it.0, it.1))
        }

        fn descriptors_count(&self, process: u32, _: &LockedFile) -> Option<usize> {
            self.0.iter().find(|it| it.0 == process)?.2
        }

        fn origin(&self, process: u32) -> Option<Origin> {
            let group = |last| if (2..=last).contains(&process) { 2 } else { process };
            Some(Origin { session: group(5), cgroup: group(7).to_le_bytes().into(), started: (0, process) })
        }
    }

    fn bystanders(host: &Host, openers: &[(u32, bool)]) -> Vec<u32> {
        let openers = openers.iter().map(|&(thread, has_lost)| Opener { thread, has_lost }).collect();
        let files = [LockedFile { device: DEVICE, inode: 7, openers }];
        (0..10).filter(|thread| is_bystander(host, *thread, &files, &[])).collect()
    }

    #[test]
    fn the_holder_its_descendants_and_unknown_callers_are_refused() {
        let host =
            Host(&[(1, 0, None), (2, 1, Some(0)), (3, 2, Some(1)), (4, 3, Some(0)), (5, 4, Some(0)), (6, 2, Some(0))]);
        assert_eq!(bystanders(&host, &[(103, true)]), [2, 6]);
        assert_eq!(bystanders(&host, &[]), [2, 6], "after a crash");
    }

    #[test]
    fn a_younger_orphan_of_the_holders_session_or_cgroup_is_refused_with_its_descendants() {
        const IDLE: Option<usize> = Some(0);
        let host = Host(&[
            (1, 0, IDLE),
            (2, 1, IDLE),
            (3, 1, IDLE),
            (4, 2, Some(1)),
            (5, 1, IDLE),
            (6, 1, IDLE),
            (7, 2, IDLE),
            (8, 5, IDLE),
            (9, 1, IDLE),
        ]);
        let (files, holders) =
            ([LockedFile { device: DEVICE, inode: 7, openers: Vec::new() }], [host.origin(4).unwrap()]);
        let bystanders = (0..10).filter(|thread| is_bystander(&host, *thread, &files, &holders));
        assert_eq!(Vec::from_iter(bystanders), [1, 2, 3, 7, 9]);
    }

    #[test]
    fn the_next_job_on_the_same_file_goes_on() {
        let host = Host(&[(1, 0, Some(0)), (2, 1, Some(1)), (3, 1, Some(1)), (4, 3, Some(1))]);
        assert_eq!(bystanders(&host, &[(2, true), (3, false)]), [1, 3, 4]);
    }

    #[test]
    fn an_inherited_descriptor_counts_after_its_opener_has_closed_it_or_exited() {
        let host = Host(&[(1, 0, Some(0)), (2, 1, Some(0)), (3, 2, Some(1)), (4, 1, Some(2))]);
        assert_eq!(bystanders(&host, &[(2, true), (9, true), (4, false)]), [1, 2]);
    }

    #[test]
    fn an_intact_handle_of_an_ancestor_does_not_excuse_the_opener_of_a_lost_one() {
        let host = Host(&[(1, 0, Some(1)), (2, 1, Some(1)), (3, 1, None), (4, 3, Some(0))]);
        assert_eq!(bystanders(&host, &[(1, false), (2, true), (3, true)]), [1]);
    }
}
