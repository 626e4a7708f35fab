//! Changes that only a file's owner may make: chmod(2), chown(2), given times and ACLs.
//!
//! The kernel judges them by the owner and group that it saw last, and does not ask again. After a chown(2) on another mount, the former
//! owner could set suid on the new owner's file. So they are judged here once more, and the table takes them only for the ids that they
//! were judged by.

use super::convert::errno;
use bytes::Bytes;
use holdfast_client::{Attributes, Error, FileSystem, NewMode, NodeKind, SetAttributes, SetTime};
use holdfast_common::mode::{SET_GID, SUID_SGID, without_suid_sgid};
use holdfast_common::{AclKind, InodeFlags, InodeId, Owner};
use holdfast_fuse::{Call, Errno, Result};
use std::fs;

/// Capabilities by their numbers in capabilities(7).
#[derive(Clone, Copy)]
enum Capability {
    Chown = 0,
    DacOverride = 1,
    DacReadSearch = 2,
    Fowner = 3,
    Fsetid = 4,
}

/// The kernel does not tell a caller's capabilities: root is taken to have all.
pub(super) fn is_root(call: &Call) -> bool {
    call.uid() == 0
}

/// Unless `is_told_to_kill`, the kernel takes suid and sgid away by a chmod in the name of whoever writes.
pub(super) async fn set_attributes(
    file_system: &FileSystem,
    call: &Call,
    inode: InodeId,
    set: SetAttributes,
    is_told_to_kill: bool,
) -> Result<Attributes> {
    let gives_away = set.uid.is_some() || set.gid.is_some();
    let gives_time = [set.atime, set.mtime].iter().any(|time| matches!(time, Some(SetTime::At(_))));
    if is_root(call) || !(gives_away || gives_time || set.mode.is_some()) {
        return file_system.set_attributes(inode, set).await.map_err(errno);
    }
    let judge = |found: Attributes| {
        let left =
            Some(without_suid_sgid(found.mode)).filter(|left| *left != found.mode && found.kind == NodeKind::File);
        if is_told_to_kill || gives_away || gives_time || set.mode != left {
            check_owner(call, &found, if gives_away { Capability::Chown } else { Capability::Fowner })?;
        }
        let mode = match set.mode {
            Some(mode) if loses_sgid(call, &found, mode) => Some(mode & !SET_GID),
            None if gives_away && found.kind == NodeKind::File && loses_sgid(call, &found, found.mode) => {
                Some(found.mode & !SUID_SGID)
            }
            mode => mode,
        };
        let judged = SetAttributes { mode, if_owner: Some(owner_of(&found)), ..set };
        Ok(file_system.set_attributes(inode, judged))
    };
    change_as_judged(file_system, inode, judge).await
}

/// Clears sgid after a change of content by a caller outside the file's group. Returns the attributes as they are then.
///
/// The table knows no caller's groups, and clears the bit only if the group may execute the file.
pub(super) async fn clear_foreign_sgid(file_system: &FileSystem, call: &Call, known: Attributes) -> Result<Attributes> {
    // The mode of an append-only file cannot change.
    if known.flags.intersects(InodeFlags::PROTECTION) || !loses_sgid(call, &known, known.mode) {
        return Ok(known);
    }
    let judge = |found: Attributes| {
        let mode = loses_sgid(call, &found, found.mode).then_some(found.mode & !SET_GID);
        let set = SetAttributes { mode, if_owner: Some(owner_of(&found)), ..SetAttributes::default() };
        Ok(file_system.set_attributes(known.inode, set))
    };
    change_as_judged(file_system, known.inode, judge).await
}

/// A new executable gets no sgid for a group that it inherits and that its creator is not in. Before Linux 6.0 the kernel leaves this
/// rule to the file system. The kernel never asks for a directory with sgid.
pub(super) async fn restrict_new_mode(
    file_system: &FileSystem,
    call: &Call,
    parent: InodeId,
    mode: NewMode,
) -> Result<NewMode> {
    if is_root(call) || without_suid_sgid(mode.bits) & SET_GID == mode.bits & SET_GID {
        return Ok(mode);
    }
    let parent = file_system.get_attributes(parent).await.map_err(errno)?;
    Ok(if loses_sgid(call, &parent, parent.mode) { NewMode { bits: mode.bits & !SET_GID, ..mode } } else { mode })
}

/// An empty value removes the ACL.
pub(super) async fn set_acl(
    file_system: &FileSystem,
    call: &Call,
    inode: InodeId,
    (kind, value): (AclKind, Bytes),
    kill_sgid: bool,
) -> Result<()> {
    if is_root(call) {
        return file_system.set_acl(inode, kind, value, kill_sgid, None).await.map_err(errno);
    }
    let judge = |found: Attributes| {
        check_owner(call, &found, Capability::Fowner)?;
        let kill_sgid = kill_sgid || loses_sgid(call, &found, found.mode);
        Ok(file_system.set_acl(inode, kind, value.clone(), kill_sgid, Some(owner_of(&found))))
    };
    change_as_judged(file_system, inode, judge).await
}

/// Makes the change that `judge` allows for the inode as it is. Starts over if a chown(2) came first.
async fn change_as_judged<T, Change: Future<Output = std::result::Result<T, Error>>>(
    file_system: &FileSystem,
    inode: InodeId,
    judge: impl Fn(Attributes) -> Result<Change>,
) -> Result<T> {
    loop {
        let found = file_system.get_attributes(inode).await.map_err(errno)?;
        let change = judge(found)?;
        match change.await {
            Err(error) if error.is_outdated() => {}
            outcome => return outcome.map_err(errno),
        }
    }
}

fn owner_of(found: &Attributes) -> Owner {
    Owner { uid: found.uid, gid: found.gid }
}

fn check_owner(call: &Call, found: &Attributes, instead: Capability) -> Result<()> {
    let may = found.uid == call.uid() || Caller::of(call).is_none_or(|caller| caller.has(instead, found.uid));
    if may { Ok(()) } else { Err(Errno::EPERM) }
}

/// Sgid is for members of the group.
fn loses_sgid(call: &Call, found: &Attributes, mode: u32) -> bool {
    let is_stranger =
        |caller: Caller| !caller.groups.contains(&found.gid) && !caller.has(Capability::Fsetid, found.uid);
    mode & SET_GID != 0 && found.gid != call.gid() && Caller::of(call).is_some_and(is_stranger)
}

/// The caller's supplementary groups, if they can be seen.
pub(super) fn groups_of(call: &Call) -> Option<Vec<u32>> {
    Caller::of(call).map(|caller| caller.groups)
}

/// Whether the caller's ids tell its rights: root has the capabilities that override permissions, and others have none of them.
pub(super) fn has_usual_capabilities(call: &Call) -> bool {
    let overrides = [Capability::DacOverride, Capability::Fowner];
    Caller::of(call).is_some_and(|it| {
        it.uid_map.is_none()
            && overrides.into_iter().all(|capability| it.has(capability, 0) == is_root(call))
            && (is_root(call) || !it.has(Capability::DacReadSearch, 0))
    })
}

/// Credentials of a thread, as /proc shows them.
struct Caller {
    uid: u32,
    /// Its supplementary groups.
    groups: Vec<u32>,
    capabilities: u64,
    /// Of its user namespace, if that is not ours: first id there, first id here, and their count.
    uid_map: Option<Vec<[u64; 3]>>,
}

impl Caller {
    /// Nothing if they cannot be seen; the kernel's word stands then.
    fn of(call: &Call) -> Option<Self> {
        let read = |process: &str, file| {
            fs::read(format!("/proc/{process}/{file}")).ok().map(|text| String::from_utf8_lossy(&text).into_owned())
        };
        let thread = call.thread().to_string();
        let uid_map = read(&thread, "uid_map").filter(|map| Some(map) != read("self", "uid_map").as_ref());
        // An overlay and the kernel's NFS server ask under other credentials than their thread's.
        Self::parse(&read(&thread, "status")?, uid_map.as_deref()).filter(|caller| caller.uid == call.uid())
    }

    fn parse(status: &str, uid_map: Option<&str>) -> Option<Self> {
        let words = |key| status.split('\n').find_map(|line| line.strip_prefix(key)).map(str::split_whitespace);
        let range = |line: &str| Vec::from_iter(line.split_whitespace().flat_map(str::parse)).try_into().ok();
        Some(Self {
            // The last id is the one for file systems.
            uid: words("Uid:")?.last()?.parse().ok()?,
            groups: words("Groups:")?.flat_map(str::parse).collect(),
            capabilities: u64::from_str_radix(words("CapEff:")?.next()?, 16).ok()?,
            uid_map: uid_map.map(|map| map.lines().filter_map(range).collect()),
        })
    }

    /// A capability counts only for owners that its namespace knows: anybody can make a namespace and have all there.
    fn has(&self, capability: Capability, owner: u32) -> bool {
        let is_capable = self.capabilities >> capability as u32 & 1 == 1;
        let Some(map) = &self.uid_map else { return is_capable };
        // A rootless container maps its maker alone. An overlay acts with that one's capabilities, whatever the thread has left.
        let rules = map.iter().any(|[there, here, count]| *here == u64::from(self.uid) && (*there == 0 || *count == 1));
        (is_capable || rules) && map.iter().any(|[_, here, count]| (*here..here + count).contains(&owner.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(capabilities: &str, uid_map: Option<&str>) -> Caller {
        Caller::parse(&format!("Name:\tsh\nUid:\t5\t6\t7\t1000\nGroups:\t4 24 \nCapEff:\t{capabilities}\n"), uid_map)
            .unwrap()
    }

    #[test]
    fn each_capability_counts_for_itself() {
        let has = |caller: Caller| [Capability::Chown, Capability::Fowner].map(|it| caller.has(it, 33));
        assert_eq!(["0", "1", "8"].map(|set| has(caller(set, None))), [[false; 2], [true, false], [false, true]]);
    }

    #[test]
    fn root_of_a_namespace_rules_only_over_its_users() {
        let container = caller("0", Some("  0   1000  1\n  1 100000 65536\n"));
        let rules = [33, 100_000, 165_535, 165_536].map(|owner| container.has(Capability::Fowner, owner));
        assert_eq!(rules, [false, true, true, false]);
        let has = |map| caller("0", Some(map)).has(Capability::Fowner, 999);
        assert_eq!(["7 1000 1\n0 999 1", "0 900 200"].map(has), [true, false], "its maker, and a plain user of it");
        assert!(!caller("1ffffffffff", Some("")).has(Capability::Fowner, 33));
    }
}
