//! Creates, links and unlinks, and the changes of names and inodes that other operations share.

use super::versions::Leaving;
use crate::level::LIMITS_LEVEL;
use crate::records::{Body, Dentry, Inode, NameKey, NameProbe, Part, dentry_probe, root_directory};
use crate::state::missing_inode;
use crate::tree::Unpacked;
use crate::{Broken, Outcome, Table, broken};
use holdfast_common::limits::{DIRECTORY_BYTES, FIRST_COOKIE, LINKS_MAX, SYMLINK_BYTES_MAX};
use holdfast_common::mode::SET_GID;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Attr, Code, CreateNode, Kind, Link, MutateResponse, Unlink};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{Account, AccountKind, Remover};

/// Why a name was removed.
#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    Unlink(Option<&'a Remover>),
    Rename,
}

impl Table {
    pub(crate) fn create(&mut self, op: &CreateNode, now_ns: i64) -> Outcome<MutateResponse> {
        if op.unnamed {
            return self.create_unnamed(op, now_ns);
        }
        if let Some(former) = self.view().former_directory(op) {
            return self.recreate_directory(op, former, now_ns);
        }
        self.create_named(op, None, now_ns)
    }

    /// The inode gets the `reserved` number, or else the next one.
    pub(super) fn create_named(
        &mut self,
        op: &CreateNode,
        reserved: Option<InodeId>,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        let parent = InodeId(op.parent);
        let probe = dentry_probe(parent, &op.name)?;
        if let Some(existing) = self.namespace.dentries().get(&probe) {
            return self.open_existing(op, existing);
        }
        let id = self.add_inode(op, reserved, now_ns)?;
        self.add_name(parent, probe.to_key(), id, op.kind(), now_ns)?;
        Ok(with_attr(self.namespace.known(id)?.attr(id)))
    }

    /// O_TMPFILE: an orphan from the start, so that it goes with its opener.
    fn create_unnamed(&mut self, op: &CreateNode, now_ns: i64) -> Outcome<MutateResponse> {
        if op.kind() != Kind::File {
            return Err(Code::Invalid.into());
        }
        let id = self.add_inode(op, None, now_ns)?;
        self.known_mut(id)?.flags |= InodeFlags::LINKABLE;
        Ok(with_attr(self.drop_link(id, InodeId(op.parent), now_ns)?))
    }

    /// Makes an inode with what its directory passes on.
    pub(super) fn add_inode(&mut self, op: &CreateNode, reserved: Option<InodeId>, now_ns: i64) -> Outcome<InodeId> {
        let parent = self.view().directory(InodeId(op.parent))?;
        if parent.nlink == 0 {
            return Err(Code::NotFound.into());
        }
        let mut inode = new_inode(op, InodeId(op.parent), now_ns)?;
        self.scratch.stamper.created(&mut inode);
        inode.flags |= parent.flags & InodeFlags::STORAGE;
        if parent.mode & SET_GID != 0 {
            inode.gid = parent.gid;
            if inode.is_directory() {
                inode.mode |= SET_GID;
            }
        }
        // Higher numbers belong to snapshots.
        if tag_of(reserved.unwrap_or(self.next_inode())) != 0 {
            return Err(Code::NoSpace.into());
        }
        let id = reserved.unwrap_or(self.next_inode());
        self.namespace.take_inodes(reserved.is_none().into());
        self.before_change(id);
        self.namespace.insert_inode(id, inode);
        self.inherit_acl(id, op)?;
        Ok(id)
    }

    /// Refuses an operation before it changes anything, if it needs more inode numbers than are left.
    pub(super) fn check_inodes_left(&self, count: u32) -> Result<(), Code> {
        let last = InodeId(self.next_inode().0.saturating_add(count.into()) - 1);
        if tag_of(last) != 0 && self.feature_level() >= LIMITS_LEVEL { Err(Code::NoSpace) } else { Ok(()) }
    }

    /// open(2) with `O_CREAT` and without `O_EXCL` takes a file that is there as it is.
    fn open_existing(&self, op: &CreateNode, existing: Dentry) -> Outcome<MutateResponse> {
        if op.exclusive || op.kind() != Kind::File {
            return Err(Code::Exists.into());
        }
        match existing.kind {
            Kind::File => Ok(with_attr(self.namespace.known(existing.inode)?.attr(existing.inode))),
            Kind::Directory => Err(Code::IsDirectory.into()),
            Kind::Unknown | Kind::Symlink | Kind::Fifo | Kind::Socket | Kind::CharDevice | Kind::BlockDevice => {
                Err(Code::Exists.into())
            }
        }
    }

    pub(crate) fn link(&mut self, op: &Link, now_ns: i64) -> Outcome<MutateResponse> {
        let (id, parent_id) = (InodeId(op.inode), InodeId(op.parent));
        let probe = dentry_probe(parent_id, &op.name)?;
        let parent = self.view().directory(parent_id)?;
        if self.namespace.dentries().contains(&probe) {
            return Err(Code::Exists.into());
        }
        let inode = self.view().inode(id)?;
        if inode.is_directory() {
            return Err(Code::NotPermitted.into());
        }
        if (inode.nlink == 0 && !inode.flags.contains(InodeFlags::LINKABLE)) || parent.nlink == 0 {
            return Err(Code::NotFound.into());
        }
        if inode.nlink >= LINKS_MAX {
            return Err(Code::TooManyLinks.into());
        }
        let kind = inode.kind;
        self.before_arrival(self.scratch.store, id, (parent_id, &op.name), now_ns)?;
        self.charge_again(id)?;
        let mut inode = self.changed_mut(id, now_ns)?;
        inode.nlink += 1;
        inode.flags -= InodeFlags::LINKABLE;
        let attr = inode.attr(id);
        drop(inode);
        if attr.nlink > 1 {
            self.note_link(id, now_ns);
        } else {
            self.withhold_imported(id, parent_id, &op.name)?;
        }
        self.namespace.clear_orphan(id);
        self.add_name(parent_id, probe.to_key(), id, kind, now_ns)?;
        Ok(with_attr(attr))
    }

    pub(crate) fn unlink(&mut self, op: &Unlink, now_ns: i64) -> Outcome<MutateResponse> {
        let parent_id = InodeId(op.parent);
        let probe = dentry_probe(parent_id, &op.name)?;
        self.view().directory(parent_id)?;
        let dentry = self.namespace.dentries().get(&probe).ok_or(Code::NotFound)?;
        if op.directory && dentry.kind == Kind::Directory {
            self.detach_snapshots(dentry.inode);
        }
        self.check_removable(dentry, op.directory)?;
        let leaving = || vec![Leaving { parent: parent_id, name: op.name.clone(), is_replaced: false, to: None }];
        self.keep_names(leaving, now_ns)?;
        self.remove_name(parent_id, &probe, now_ns)?;
        self.trash_name(parent_id, &op.name, dentry.inode, Cause::Unlink(op.remover.as_ref()), now_ns);
        let attr = self.drop_removed(dentry.inode, parent_id, now_ns)?;
        Ok(MutateResponse { other_attr: Some(attr), ..MutateResponse::default() })
    }

    /// Whether unlink, rmdir or a rename over it may take a name away.
    pub(super) fn check_removable(&self, dentry: Dentry, as_directory: bool) -> Result<(), Code> {
        match (as_directory, dentry.kind == Kind::Directory) {
            (true, false) => Err(Code::NotDirectory),
            (false, true) => Err(Code::IsDirectory),
            (true, true) if !self.view().is_removable(dentry.inode) => Err(Code::NotEmpty),
            (true, true) | (false, false) => Ok(()),
        }
    }

    /// [`Self::drop_link`] for a name that a client has removed or replaced.
    pub(super) fn drop_removed(&mut self, id: InodeId, parent: InodeId, now_ns: i64) -> Outcome<Attr> {
        self.note_departure(id, parent)?;
        Ok(self.drop_link(id, parent, now_ns)?)
    }

    /// Takes one name's link away; the last one makes an orphan, unless the trash has it: only the leader knows who has it open.
    pub(super) fn drop_link(&mut self, id: InodeId, parent: InodeId, now_ns: i64) -> Result<Attr, Broken> {
        let mut inode = self.changed_mut(id, now_ns)?;
        inode.nlink = if inode.is_directory() { 0 } else { inode.nlink.saturating_sub(1) };
        let attr = inode.attr(id);
        drop(inode);
        if attr.nlink == 0 {
            self.locks.release(id, &mut self.namespace);
            if !self.trash.has(id) {
                self.namespace.set_orphan(id, true);
            }
            self.namespace.ancestry_mut().add_orphan(id, parent);
        }
        // A round may be undone, which brings the directory back.
        if self.quotas.limits_directory(id) && !self.volume.is_current_replica() {
            self.remove_quota(Account { kind: AccountKind::Directory.into(), id: id.0 });
        }
        Ok(attr)
    }

    /// Adds a dentry under a new cookie; a directory's `..` counts as a link of the parent.
    pub(crate) fn add_name(
        &mut self,
        parent: InodeId,
        key: NameKey,
        inode: InodeId,
        kind: Kind,
        now_ns: i64,
    ) -> Result<(), Broken> {
        let mut directory = self.known_mut(parent)?;
        let Body::Directory { next_cookie, .. } = &mut directory.body else {
            return broken(format!("inode {parent} has an entry but is not a directory"));
        };
        let cookie = *next_cookie;
        *next_cookie += 1;
        if kind == Kind::Directory {
            directory.nlink += 1;
        }
        directory.touch(now_ns);
        drop(directory);
        self.note_footprint(inode);
        self.namespace.add_name(&mut self.snapshots, key, Dentry { inode, kind, cookie });
        self.note_place(inode, parent)?;
        self.charge_again(inode)
    }

    /// Removes a dentry that is there, not its inode.
    pub(crate) fn remove_name(&mut self, parent: InodeId, probe: &NameProbe, now_ns: i64) -> Result<Dentry, Broken> {
        let Some(dentry) = self.namespace.dentries().get(probe) else {
            return broken(format!("a checked entry of directory {parent} is not there"));
        };
        self.note_footprint(dentry.inode);
        self.namespace.remove_name(&mut self.snapshots, parent, probe, dentry);
        let mut directory = self.known_mut(parent)?;
        if dentry.kind == Kind::Directory {
            directory.nlink -= 1;
        }
        directory.touch(now_ns);
        Ok(dentry)
    }

    /// Lets quotas, the trash and snapshots note an inode that is about to change.
    pub(super) fn before_change(&mut self, id: InodeId) {
        if self.trash.has(id) {
            self.scratch.trashed.insert(id);
        }
        if !self.scratch.is_relocating {
            self.note_footprint(id);
            self.namespace.preserve(&mut self.snapshots, id, Part::Inode, &[]);
        }
    }

    pub(crate) fn known_mut(&mut self, id: InodeId) -> Result<Unpacked<'_, Inode>, Broken> {
        self.before_change(id);
        self.note_redating(id, None);
        self.namespace.inode_mut(id).ok_or_else(|| missing_inode(id))
    }

    /// The same with a new ctime, for a change that keeps the data version.
    pub(super) fn changed_mut(&mut self, id: InodeId, now_ns: i64) -> Result<Unpacked<'_, Inode>, Broken> {
        let ctime_ns = self.view().change_time(id, now_ns);
        let mut inode = self.known_mut(id)?;
        inode.ctime_ns = ctime_ns;
        Ok(inode)
    }

    /// The same for a file whose content changes without a commit.
    pub(super) fn edited_mut(&mut self, id: InodeId) -> Result<Unpacked<'_, Inode>, Broken> {
        let stamper = self.scratch.stamper;
        let mut inode = self.known_mut(id)?;
        stamper.edited(&mut inode);
        Ok(inode)
    }
}

pub(super) fn with_attr(attr: Attr) -> MutateResponse {
    MutateResponse { attr: Some(attr), ..MutateResponse::default() }
}

fn new_inode(op: &CreateNode, parent: InodeId, now_ns: i64) -> Result<Inode, Code> {
    let kind = op.kind();
    let mut inode = Inode {
        kind,
        mode: op.mode & 0o7777,
        nlink: 1,
        uid: op.uid,
        gid: op.gid,
        size_bytes: 0,
        body: Body::Plain,
        ..root_directory(now_ns)
    };
    match kind {
        Kind::Unknown => return Err(Code::Invalid),
        Kind::File | Kind::Fifo | Kind::Socket => {}
        Kind::CharDevice | Kind::BlockDevice => inode.rdev = op.rdev,
        Kind::Directory => {
            inode.nlink = 2;
            inode.size_bytes = DIRECTORY_BYTES;
            inode.body = Body::Directory { parent, next_cookie: FIRST_COOKIE };
        }
        Kind::Symlink => {
            if op.target.is_empty() {
                return Err(Code::NotFound);
            }
            if op.target.len() > SYMLINK_BYTES_MAX {
                return Err(Code::NameTooLong);
            }
            inode.mode = 0o777;
            inode.size_bytes = op.target.len() as u64;
            inode.body = Body::Symlink(op.target.as_ref().into());
        }
    }
    Ok(inode)
}
