//! The limits of a credential that depend on the table's contents: one directory, and root squash
//! ([decision 12](../../../../docs/internals/decisions/0012-security.md)).
//!
//! Changes are checked when they are applied, by the limits stored with their session. Requests name no user, and a squashed host may claim
//! any user and group except 0. So it has all rights to the inodes of others, and to root's inodes those that some other user could have.

use crate::records::Inode;
use crate::state::View;
use crate::{Denial, Table};
use bytes::Bytes;
use holdfast_common::mode::{SET_GID, SUID_SGID};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::lease::LockAction;
use holdfast_proto::meta::{Code, CreateNode, Kind, ReadResponse, Rename, SetAttr, mutation, read_request};
use holdfast_proto::security::Limits;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Requester};

pub(crate) const READ: u32 = 4;
pub(crate) const WRITE: u32 = 2;
pub(crate) const SEARCH: u32 = 1;
pub(crate) const STICKY: u32 = 0o1000;

type Check = Result<(), Denial>;

/// A table as one credential may use it.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    view: View<'a>,
    limits: Limits,
}

impl Table {
    /// The table as a credential with these limits may use it.
    pub fn access(&self, limits: Limits) -> Access<'_> {
        Access { view: self.view(), limits }
    }

    /// The table as a session may use it.
    pub fn access_of(&self, session: SessionId) -> Access<'_> {
        self.access(self.owner_of(session).and_then(|owner| owner.limits).unwrap_or_default())
    }
}

/// The permission bits of the best user other than root. With an ACL, the group bits are its mask.
fn unprivileged_bits(inode: &Inode) -> u32 {
    let has_group = inode.gid != 0 || inode.flags.contains(InodeFlags::ACCESS_ACL);
    if inode.uid == 0 { (inode.mode | if has_group { inode.mode >> 3 } else { 0 }) & 0o7 } else { 0o7 }
}

/// A program must be read to be executed.
fn is_readable(inode: &Inode) -> bool {
    unprivileged_bits(inode) & (READ | SEARCH) != 0
}

/// Whether executing it gives user or group 0.
fn is_privileged(inode: &Inode) -> bool {
    !inode.is_directory()
        && ((inode.uid == 0 && inode.mode & SUID_SGID != 0) || (inode.gid == 0 && inode.mode & SET_GID != 0))
}

impl Access<'_> {
    fn is_unlimited(self) -> bool {
        self.limits == Limits::default()
    }

    /// Whether this is the credential's directory, which is its own parent.
    pub fn is_root(self, inode: InodeId) -> bool {
        inode.0 == self.limits.directory
    }

    /// Whether an inode is within the credential's directory.
    pub fn reaches(self, inode: InodeId) -> bool {
        let scope = InodeId(self.limits.directory);
        if tag_of(inode) != 0 && !self.is_unlimited() {
            return self.view.entrance_of(inode).is_some_and(|entrance| self.may_search(entrance))
                || self.view.was_shown_within(inode, scope, self.limits.directory_btime_ns);
        }
        let is_same = |directory: Inode| directory.btime_ns == self.limits.directory_btime_ns;
        scope.0 == 0
            || (self.view.namespace.ancestry().is_within(inode, scope) && self.view.directory(scope).is_ok_and(is_same))
    }

    /// Whether a lease may bring the names or the extent map of an inode that it reaches.
    pub fn may_cache(self, inode: InodeId) -> bool {
        let is_listable = |inode: &Inode| unprivileged_bits(inode) & (READ | SEARCH) == READ | SEARCH;
        let is_visible = |inode: Inode| if inode.is_directory() { is_listable(&inode) } else { is_readable(&inode) };
        !self.limits.root_squash || self.view.inode(inode).is_ok_and(is_visible)
    }

    /// Whether a session may keep others waiting for deferred changes of an inode.
    pub fn may_defer(self, inode: InodeId) -> bool {
        self.need(inode.0, WRITE).is_ok()
    }

    /// Whether the credential may look up names in a directory.
    pub fn may_search(self, directory: InodeId) -> bool {
        self.need(directory.0, SEARCH).is_ok()
    }

    /// Requires that the inode is within reach and, under root squash, that `allows` accepts it.
    fn check(self, inode: u64, allows: impl FnOnce(&Inode) -> bool) -> Check {
        if self.is_unlimited() {
            return Ok(());
        }
        let found = self.view.inode(InodeId(inode))?;
        if !self.reaches(InodeId(inode)) {
            return Err(Denial::OUTSIDE);
        }
        if !self.limits.root_squash || allows(&found) { Ok(()) } else { Err(Denial::SQUASHED) }
    }

    fn need(self, inode: u64, bits: u32) -> Check {
        self.check(inode, |inode| unprivileged_bits(inode) & bits == bits)
    }

    /// The client decides whether a write clears the set-user-ID bit, so privileged programs are not writable at all.
    pub fn check_write(self, inode: u64) -> Check {
        self.check(inode, |inode| unprivileged_bits(inode) & WRITE != 0 && !is_privileged(inode))
    }

    fn named(self, parent: u64, name: &Bytes) -> Option<Inode> {
        self.view.inode(InodeId(self.view.entry(InodeId(parent), name).inode)).ok()
    }

    fn check_removal(self, parent: u64, name: &Bytes) -> Check {
        self.need(parent, WRITE | SEARCH)?;
        self.check(parent, |it| {
            it.uid != 0 || it.mode & STICKY == 0 || self.named(parent, name).is_none_or(|named| named.uid != 0)
        })
    }

    fn check_create(self, op: &CreateNode) -> Check {
        let existing = self.view.entry(InodeId(op.parent), &op.name);
        if existing.kind() == Kind::File && !op.exclusive && !op.unnamed {
            return self.need(op.parent, SEARCH).and_then(|()| self.check_write(existing.inode));
        }
        self.need(op.parent, WRITE | SEARCH)?;
        // Anyone may create a whiteout, which is the character device 0:0.
        let is_device = op.kind() == Kind::BlockDevice || (op.kind() == Kind::CharDevice && op.rdev != 0);
        self.check(op.parent, |parent| {
            let gets_root_group = parent.gid == 0
                && parent.mode & (op.mode | op.masked_mode) & SET_GID != 0
                && op.kind() != Kind::Directory;
            op.uid != 0 && op.gid != 0 && !is_device && !gets_root_group
        })
    }

    fn check_rename(self, op: &Rename) -> Check {
        for (parent, name) in [(op.parent, &op.name), (op.new_parent, &op.new_name)] {
            self.check_removal(parent, name)?;
            // Moving a directory changes its `..`.
            let is_movable = |named: Inode| !named.is_directory() || unprivileged_bits(&named) & WRITE != 0;
            self.check(parent, |_| op.parent == op.new_parent || self.named(parent, name).is_none_or(is_movable))?;
        }
        self.check(op.parent, |_| op.whiteout.is_none_or(|owner| owner.uid != 0 && owner.gid != 0))
    }

    fn check_set_attr(self, op: &SetAttr) -> Check {
        let needs_owner =
            op.mode.is_some() || op.uid.is_some() || op.gid.is_some() || op.atime_ns.is_some() || op.mtime_ns.is_some();
        self.check(op.inode, |inode| {
            let has_root_group = op.gid.unwrap_or(inode.gid) == 0;
            let sets_gid = op.mode.is_some_and(|mode| mode & SET_GID != 0) && !inode.is_directory();
            let gains_root = op.uid == Some(0) || (has_root_group && (inode.gid != 0 || sets_gid));
            !gains_root && (inode.uid != 0 || !needs_owner)
        })?;
        if needs_owner && op.size_bytes.is_none() { Ok(()) } else { self.check_write(op.inode) }
    }

    fn check_xattr(self, inode: u64, name: &[u8]) -> Check {
        self.check(inode, |inode| unprivileged_bits(inode) & WRITE != 0 && name.starts_with(b"user."))
    }

    /// All else that such a request names is checked to lie below its top directory.
    fn check_requester(self, by: Option<&Requester>) -> Check {
        let by = by.ok_or(Code::Invalid)?;
        self.check(by.top, |_| by.uid != 0 && !by.gids.contains(&0))
    }

    /// Checks every inode that a change names.
    pub(crate) fn check_change(self, op: &mutation::Op) -> Check {
        use mutation::Op;
        match op {
            _ if self.is_unlimited() => Ok(()),
            Op::Create(op) => self.check_create(op),
            // As with fs.protected_hardlinks.
            Op::Link(op) => self.need(op.parent, WRITE | SEARCH).and_then(|()| self.check_write(op.inode)),
            Op::Unlink(op) => self.check_removal(op.parent, &op.name),
            Op::Rename(op) => self.check_rename(op),
            Op::SetAttr(op) => self.check_set_attr(op),
            Op::Fallocate(op) => self.check_write(op.inode),
            Op::SetXattr(op) => self.check_xattr(op.inode, &op.name),
            Op::RemoveXattr(op) => self.check_xattr(op.inode, &op.name),
            Op::SetAcl(op) => self.check(op.inode, |inode| inode.uid != 0 && !is_privileged(inode)),
            Op::Protect(op) => self.check(op.inode, |_| false),
            Op::SetStorage(op) => {
                let mut existing =
                    op.inodes.iter().filter(|inode| self.view.namespace.inodes().contains(&InodeId(**inode)));
                existing.try_for_each(|inode| self.check(*inode, |inode| inode.uid != 0))
            }
            Op::CopyRange(op) => self.check(op.from_inode, is_readable).and_then(|()| self.check_write(op.inode)),
            Op::NoteAccesses(op) => {
                let mut existing =
                    op.accesses.iter().filter(|access| self.view.namespace.inodes().contains(&InodeId(access.inode)));
                existing.try_for_each(|access| self.check(access.inode, is_readable))
            }
            // Each file and each change is checked when its turn comes.
            Op::Commit(_) | Op::Batch(_) => Ok(()),
            Op::Manage(op) if op.limited_to().is_some() => self.check_requester(op.limited_to()),
            Op::Manage(Manage { change: Some(Change::HoldMounted(top)) }) => self.need(*top, 0),
            // Its event could name any key.
            Op::Transact(_) => Err(Denial::OUTSIDE),
            // These name no inode.
            Op::CloseSession(_) | Op::ReserveChunks(_) | Op::ReserveQuota(_) | Op::ReserveInodes(_) | Op::Refuse(_) => {
                Ok(())
            }
            // The others are for administrators, or are applied without a session.
            Op::Manage(_) | Op::OpenSession(_) | Op::Import(_) | Op::ChangeHold(_) | holdfast_proto::leader_only!() => {
                Err(Code::Invalid.into())
            }
        }
    }

    /// Checks every inode that a read names.
    pub fn check_read(self, op: &read_request::Op) -> Check {
        use read_request::Op;
        match op {
            _ if self.is_unlimited() => Ok(()),
            // The former parent of a removed directory may have been moved out.
            Op::Lookup(op) if op.name == ".." && !self.is_root(InodeId(op.parent)) => {
                self.need(op.parent, 0)?;
                self.need(self.view.lookup(InodeId(op.parent), &op.name)?.inode, 0)
            }
            Op::Lookup(op) => self.need(op.parent, if op.name == ".." { 0 } else { SEARCH }),
            Op::GetAttr(op) => self.need(op.inode, 0),
            Op::Open(op) if op.writes => self.check_write(op.inode),
            Op::Open(op) => self.check(op.inode, is_readable),
            Op::ReadMap(op) => self.check(op.inode, is_readable),
            Op::ReadDirectory(op) => self.need(op.inode, READ),
            Op::ReadLink(op) => self.need(op.inode, 0),
            Op::GetXattr(op) if op.name.starts_with(b"user.") => self.need(op.inode, READ),
            Op::GetXattr(op) => self.check(op.inode, |_| !op.name.starts_with(b"trusted.")),
            Op::ListXattr(op) => self.need(op.inode, 0),
            Op::Query(op) if op.limited_to().is_some() => self.check_requester(op.limited_to()),
            Op::Settle(op) => self.need(op.inode, 0),
            Op::Lock(op) if matches!(op.action(), LockAction::Test | LockAction::Try | LockAction::Wait) => {
                self.check(op.lock.unwrap_or_default().inode, |inode| unprivileged_bits(inode) != 0)
            }
            // A lock can always be released, and leases are checked one by one.
            Op::Lock(_)
            | Op::Watch(_)
            | Op::Acquire(_)
            | Op::KeepAlive(_)
            | Op::StatFs(_)
            | Op::GetGroups(_)
            | Op::GetNodes(_) => Ok(()),
            Op::Resolve(_)
            | Op::ListKeys(_)
            | Op::ReadEvents(_)
            | Op::Query(_)
            | Op::ListChunks(_)
            | Op::CheckTable(_)
            | Op::FindFiles(_)
            | Op::ListSessions(_)
            | Op::ListLoads(_)
            | Op::ListLocks(_)
            | Op::ListHolds(_)
            | Op::TryDeletion(_) => Err(Denial::OUTSIDE),
        }
    }

    /// Removes from the response to a permitted read what the credential may not see.
    pub fn redact(self, op: &read_request::Op, response: &mut ReadResponse) {
        match op {
            read_request::Op::Lookup(op) if op.name == ".." && self.is_root(InodeId(op.parent)) => {
                response.attr = self.view.get_attr(InodeId(op.parent)).ok();
            }
            read_request::Op::Open(op) if !self.may_cache(InodeId(op.inode)) => response.map = None,
            _ => {}
        }
    }
}
