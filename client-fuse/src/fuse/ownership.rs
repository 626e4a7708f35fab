//! Changes that only a file's owner may make: chmod(2), chown(2), given times and ACLs.
//!
//! The kernel judges them by the owner and group that it saw last, and does not ask again. After a chown(2) on another mount, the former
//! owner could set suid on the new owner's file. So they are judged here once more, and the table takes them only for the ids that they
//! were judged by.

use super::Adapter;
use super::caller::{self, Caller, Capability};
use super::convert::errno;
use super::nodes::Told;
use bytes::Bytes;
use holdfast_client::{Attributes, Error, FileSystem, NewMode, NodeKind, SetAttributes, SetTime};
use holdfast_common::mode::{SET_GID, SUID_SGID, without_suid_sgid};
use holdfast_common::{AclKind, InodeFlags, InodeId, Owner};
use holdfast_fuse::{Call, Capabilities, Errno, Result};

impl Adapter {
    pub(super) async fn change_attributes(
        &self,
        call: &Call,
        inode: InodeId,
        set: SetAttributes,
    ) -> Result<Attributes> {
        let file_system = &self.acting(call, false);
        let gives_away = set.uid.is_some() || set.gid.is_some();
        let gives_time = [set.atime, set.mtime].iter().any(|time| matches!(time, Some(SetTime::At(_))));
        if !(gives_away || gives_time || set.mode.is_some()) {
            return file_system.set_attributes(inode, set).await.map_err(errno);
        }
        // Otherwise the kernel takes suid and sgid away by a chmod in the name of whoever writes.
        let is_told_to_kill = self.capabilities.contains(Capabilities::HANDLE_KILLPRIV_V2);
        let may_kill = gives_away && (set.kill_suid_sgid || !is_told_to_kill);
        let unjudged = |if_owner| file_system.set_attributes(inode, SetAttributes { if_owner, ..set });
        if let Some(outcome) = self.change_unjudged(call, inode, may_kill, unjudged).await {
            return outcome;
        }
        let judge = |found: Attributes| {
            let left =
                Some(without_suid_sgid(found.mode)).filter(|left| *left != found.mode && found.kind == NodeKind::File);
            if is_told_to_kill || gives_away || gives_time || set.mode != left {
                self.check_owner(call, &found, if gives_away { Capability::Chown } else { Capability::Fowner })?;
            }
            let mode = match set.mode {
                Some(mode) if loses_sgid(call, &found, mode) => Some(mode & !SET_GID),
                None if may_kill && found.kind == NodeKind::File && loses_sgid(call, &found, found.mode) => {
                    Some(found.mode & !SUID_SGID)
                }
                mode => mode,
            };
            let judged = SetAttributes { mode, if_owner: Some(owner_of(&found)), ..set };
            Ok(file_system.set_attributes(inode, judged))
        };
        change_as_judged(file_system, inode, judge).await
    }

    /// An empty value removes the ACL.
    pub(super) async fn set_acl(&self, call: &Call, (kind, value): (AclKind, Bytes), kill_sgid: bool) -> Result<()> {
        let (file_system, inode) = (&self.acting(call, false), self.inode(call.node()));
        let unjudged = |if_owner| file_system.set_acl(inode, kind, value.clone(), kill_sgid, if_owner);
        if let Some(outcome) = self.change_unjudged(call, inode, false, unjudged).await {
            return outcome;
        }
        let judge = |found: Attributes| {
            self.check_owner(call, &found, Capability::Fowner)?;
            let kill_sgid = kill_sgid || loses_sgid(call, &found, found.mode);
            Ok(file_system.set_acl(inode, kind, value.clone(), kill_sgid, Some(owner_of(&found))))
        };
        change_as_judged(file_system, inode, judge).await
    }

    /// Makes a change for root, or if the kernel has certainly judged it by the current owner. That spares most requests without ids
    /// a look at /proc.
    async fn change_unjudged<T, Change: Future<Output = std::result::Result<T, Error>>>(
        &self,
        call: &Call,
        inode: InodeId,
        may_kill: bool,
        change: impl Fn(Option<Owner>) -> Change,
    ) -> Option<Result<T>> {
        // Whether a chown(2) keeps sgid depends on the caller's groups.
        if let Some(told) = self.checked_by_kernel(call, inode).filter(|it| !may_kill || it.mode & SET_GID == 0) {
            match change(Some(told.owner)).await {
                Err(error) if error.is_outdated() => {}
                outcome => return Some(outcome.map_err(errno)),
            }
        }
        if caller::is_root(call) { Some(change(None).await.map_err(errno)) } else { None }
    }

    /// The attributes against which the kernel has checked a request without ids, if that is certain.
    fn checked_by_kernel(&self, call: &Call, inode: InodeId) -> Option<Told> {
        let told = call.ids().is_none().then(|| self.caches.nodes.lock().told(self.caches.node(inode))).flatten();
        told.filter(|it| !it.is_doubtful)
    }

    fn check_owner(&self, call: &Call, found: &Attributes, instead: Capability) -> Result<()> {
        let may = |it: Caller| {
            it.uid == found.uid || it.has(instead, found.uid) || self.may_as_mapped(call, found, &it, instead)
        };
        let is_owner = call.ids().is_some_and(|(uid, _)| uid == found.uid);
        let is_checked = self.checked_by_kernel(call, found.inode).is_some_and(|it| it.owner == owner_of(found));
        if is_owner || is_checked || Caller::of(call).is_none_or(may) { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// Only the kernel knows the map of a mount. Its verdict stands once it has been told the current owner.
    fn may_as_mapped(&self, call: &Call, found: &Attributes, caller: &Caller, instead: Capability) -> bool {
        let told = self.caches.nodes.lock().told(self.caches.node(found.inode));
        (told.is_none_or(|it| it.owner.uid == found.uid) || caller.is_capable(instead)) && caller::may_be_mapped(call)
    }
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
    if caller::is_root(call) || without_suid_sgid(mode.bits) & SET_GID == mode.bits & SET_GID {
        return Ok(mode);
    }
    let parent = file_system.get_attributes(parent).await.map_err(errno)?;
    Ok(if loses_sgid(call, &parent, parent.mode) { NewMode { bits: mode.bits & !SET_GID, ..mode } } else { mode })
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

/// Sgid is for members of the group.
fn loses_sgid(call: &Call, found: &Attributes, mode: u32) -> bool {
    let is_stranger = |it: Caller| {
        let may_keep = it.gid == found.gid || it.groups.contains(&found.gid) || it.has(Capability::Fsetid, found.uid);
        !(may_keep || (it.is_contained() && caller::may_be_mapped(call)))
    };
    mode & SET_GID != 0
        && call.ids().is_none_or(|(_, gid)| gid != found.gid)
        && Caller::of(call).is_some_and(is_stranger)
}
