//! Computes from the cache what the table will make of a change (decision 23). Pure.
//!
//! Only the common, successful cases are predicted; the table decides everything else, and every error. The rules must be those of
//! `metanode/table/src`: the simulation compares the two.

use crate::core::namespace::Facts;
use crate::core::{Cache, Moment};
use bytes::Bytes;
use holdfast_common::limits::{DIRECTORY_BYTES, NAME_BYTES_MAX, SYMLINK_BYTES_MAX};
use holdfast_common::mode::{SET_GID, without_suid_sgid};
use holdfast_common::{InodeFlags, InodeId, Rights};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, CreateNode, DirectoryEntry, Kind, OwnerIds, Rename, SetAcl, SetAttr, Unlink};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::timeline::CORRECTION_NS_MIN;

/// Reason why a change is not deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The leader may grant what is missing.
    Unleased,
    Unsuitable,
}

type Outcome<T> = Result<T, Obstacle>;

fn require(is_suitable: bool) -> Outcome<()> {
    if is_suitable { Ok(()) } else { Err(Obstacle::Unsuitable) }
}

/// Results of a change.
#[derive(Debug, Default)]
pub(crate) struct Prediction {
    /// Of every inode that it changes or creates. The one that the reply describes is last.
    pub(crate) attrs: Vec<Attr>,
    /// Each with its directory.
    pub(crate) names: Vec<(InodeId, DirectoryEntry)>,
    /// The new inode's rights and directory.
    pub(crate) created: Option<(Rights, InodeId)>,
    pub(crate) time_ns: i64,
}

/// Predicts a change at `time_ns`, or later if an inode's last change was.
pub(crate) fn predict(cache: &Cache, op: &Op, new_inode: u64, now: Moment, time_ns: i64) -> Outcome<Prediction> {
    let mut predictor = Predictor { cache, now, out: Prediction { time_ns, ..Prediction::default() } };
    match op {
        Op::Create(op) => predictor.create(op, new_inode),
        Op::Unlink(op) => predictor.unlink(op),
        Op::Rename(op) => predictor.rename(op),
        Op::SetAttr(op) => predictor.set_attr(op),
        Op::SetAcl(op) => predictor.set_acl(op),
        _ => Err(Obstacle::Unsuitable),
    }?;
    Ok(predictor.out)
}

/// Each operation first reads all its inodes, which settles the time, and then changes them.
struct Predictor<'a> {
    cache: &'a Cache,
    now: Moment,
    out: Prediction,
}

impl<'a> Predictor<'a> {
    /// Inodes with ACLs or `chattr` flags are left to the table.
    fn read(&mut self, inode: u64) -> Outcome<&'a Facts> {
        require(!self.cache.is_changing(InodeId(inode)) && tag_of(InodeId(inode)) == 0)?;
        let facts = self.cache.facts(InodeId(inode), self.now).ok_or(Obstacle::Unleased)?;
        require(facts.attr.flags & !(InodeFlags::SNAPSHOTS | InodeFlags::STORAGE).bits() == 0 && facts.attr.nlink > 0)?;
        // The date of a wrong clock must not spread to other inodes.
        require(facts.attr.ctime_ns.saturating_sub(self.out.time_ns) < CORRECTION_NS_MIN)?;
        self.out.time_ns = self.out.time_ns.max(facts.attr.ctime_ns.saturating_add(1));
        self.cache.may_defer(InodeId(inode)).then_some(facts).ok_or(Obstacle::Unleased)
    }

    /// The inode that a name leads to, and its cookie; or none, and the next cookie.
    fn find(&mut self, directory: u64, name: &[u8]) -> Outcome<(Option<&'a Facts>, u64)> {
        require(!matches!(name, b"" | b"." | b"..") && name.len() <= NAME_BYTES_MAX)?;
        require(!name.contains(&b'/') && !name.contains(&0))?;
        let names = self.read(directory)?.names.as_ref().ok_or(Obstacle::Unsuitable)?;
        match names.get(name).ok_or(Obstacle::Unleased)? {
            InodeId(0) => Ok((None, names.next_cookie)),
            inode => Ok((Some(self.read(inode.0)?), names.cookie(name))),
        }
    }

    fn change(&mut self, attr: Attr) -> &mut Attr {
        let attrs = &mut self.out.attrs;
        let at = attrs.iter().position(|known| known.inode == attr.inode).unwrap_or(attrs.len());
        attrs.extend((at == attrs.len()).then_some(Attr { ctime_ns: self.out.time_ns, ..attr }));
        &mut attrs[at]
    }

    /// Adds the name of `child` under a cookie, or removes it.
    fn set_name(&mut self, directory: u64, name: &Bytes, child: &Attr, cookie: Option<u64>) -> Outcome<()> {
        let parent = self.read(directory)?.attr;
        let parent = self.change(parent);
        (parent.mtime_ns, parent.data_version) = (parent.ctime_ns, parent.data_version + 1);
        if child.kind() == Kind::Directory {
            parent.nlink = parent.nlink.saturating_add_signed(if cookie.is_some() { 1 } else { -1 });
        }
        let (inode, kind, cookie) = cookie.map(|cookie| (child.inode, child.kind, cookie)).unwrap_or_default();
        self.out
            .names
            .push((InodeId(directory), DirectoryEntry { name: name.clone(), inode, kind, cookie, attr: None }));
        Ok(())
    }

    fn create(&mut self, op: &CreateNode, inode: u64) -> Outcome<()> {
        let (None, cookie) = self.find(op.parent, &op.name)? else { return Err(Obstacle::Unsuitable) };
        require(!op.unnamed)?;
        let parent = self.read(op.parent)?.attr;
        let attr = new_attr(op, inode, &parent, self.out.time_ns)?;
        self.set_name(op.parent, &op.name, &attr, Some(cookie))?;
        self.change(attr);
        self.out.created = Some((Rights::of_deferred_create(op.kind() == Kind::File, op.open), InodeId(op.parent)));
        Ok(())
    }

    fn unlink(&mut self, op: &Unlink) -> Outcome<()> {
        let child = self.find(op.parent, &op.name)?.0.ok_or(Obstacle::Unsuitable)?;
        let is_empty = child.names.as_ref().map(|names| names.is_complete() && names.behind(0).next().is_none());
        require(is_empty == op.directory.then_some(true) && child.attr.flags & InodeFlags::SNAPSHOTS.bits() == 0)?;
        self.set_name(op.parent, &op.name, &child.attr, None)?;
        self.change(child.attr).nlink = if op.directory { 0 } else { child.attr.nlink - 1 };
        Ok(())
    }

    fn rename(&mut self, op: &Rename) -> Outcome<()> {
        require(!op.exchange && op.whiteout.is_none())?;
        let source = self.find(op.parent, &op.name)?.0.ok_or(Obstacle::Unsuitable)?.attr;
        let (target, cookie) = self.find(op.new_parent, &op.new_name)?;
        // Whether a directory may move elsewhere depends on ancestors that other mounts can move.
        require(source.kind() != Kind::Directory || (op.parent == op.new_parent && target.is_none()))?;
        if let Some(target) = target {
            require(!op.no_replace && target.attr.kind() != Kind::Directory && target.attr.inode != source.inode)?;
            self.change(target.attr).nlink -= 1;
        }
        self.set_name(op.parent, &op.name, &source, None)?;
        self.set_name(op.new_parent, &op.new_name, &source, Some(cookie))?;
        self.change(source);
        Ok(())
    }

    /// A change of attributes may also remove extended attributes, which are not cached.
    fn change_owned(&mut self, inode: u64, if_owner: Option<OwnerIds>) -> Outcome<&mut Attr> {
        let facts = self.read(inode)?;
        require(
            !facts.has_xattrs && if_owner.is_none_or(|ids| (ids.uid, ids.gid) == (facts.attr.uid, facts.attr.gid)),
        )?;
        Ok(self.change(facts.attr))
    }

    fn set_attr(&mut self, op: &SetAttr) -> Outcome<()> {
        let is_empty = *op == SetAttr { inode: op.inode, ..SetAttr::default() };
        require(!is_empty && op.size_bytes.is_none() && op.ctime_ns.is_none())?;
        let attr = self.change_owned(op.inode, op.if_owner)?;
        attr.mode = op.mode.map_or(attr.mode, |mode| mode & 0o7777);
        (attr.uid, attr.gid) = (op.uid.unwrap_or(attr.uid), op.gid.unwrap_or(attr.gid));
        if op.kill_suid_sgid && attr.kind() != Kind::Directory {
            attr.mode = without_suid_sgid(attr.mode);
        }
        attr.atime_ns = if op.atime_now { attr.ctime_ns } else { op.atime_ns.unwrap_or(attr.atime_ns) };
        attr.mtime_ns = if op.mtime_now { attr.ctime_ns } else { op.mtime_ns.unwrap_or(attr.mtime_ns) };
        Ok(())
    }

    /// `cp -a` sets the mode by an ACL of three entries, and removes ACLs that are not there.
    fn set_acl(&mut self, op: &SetAcl) -> Outcome<()> {
        let permissions = permissions_of(&op.value).filter(|_| !op.is_default);
        require(permissions.is_some() || op.value.is_empty())?;
        let attr = self.change_owned(op.inode, op.if_owner)?;
        if let Some(permissions) = permissions {
            attr.mode = attr.mode & !0o777 & !if op.kill_sgid { SET_GID } else { 0 } | permissions;
        }
        require(attr.kind() != Kind::Symlink)
    }
}

/// The mode that an ACL is equivalent to, if it has only the entries for owner, group and others.
fn permissions_of(acl: &[u8]) -> Option<u32> {
    match acl.strip_prefix(&[2, 0, 0, 0])?.as_chunks::<8>() {
        (&[[1, 0, owner @ 0..8, 0, ..], [4, 0, group @ 0..8, 0, ..], [32, 0, others @ 0..8, 0, ..]], []) => {
            Some(u32::from(owner) << 6 | u32::from(group) << 3 | u32::from(others))
        }
        _ => None,
    }
}

fn new_attr(op: &CreateNode, inode: u64, parent: &Attr, time_ns: i64) -> Outcome<Attr> {
    let inherited = parent.mode & SET_GID;
    let gid = if inherited == 0 { op.gid } else { parent.gid };
    let times = Attr { atime_ns: time_ns, mtime_ns: time_ns, btime_ns: time_ns, ..Attr::default() };
    let flags = parent.flags & InodeFlags::STORAGE.bits();
    let plain = Attr { inode, kind: op.kind, mode: op.mode & 0o7777, nlink: 1, uid: op.uid, gid, flags, ..times };
    match op.kind() {
        Kind::File | Kind::Fifo | Kind::Socket => Ok(plain),
        Kind::CharDevice | Kind::BlockDevice => Ok(Attr { rdev: op.rdev, ..plain }),
        Kind::Directory => Ok(Attr { mode: plain.mode | inherited, nlink: 2, size_bytes: DIRECTORY_BYTES, ..plain }),
        Kind::Symlink if (1..=SYMLINK_BYTES_MAX).contains(&op.target.len()) => {
            Ok(Attr { mode: 0o777, size_bytes: op.target.len() as u64, ..plain })
        }
        Kind::Symlink | Kind::Unknown => Err(Obstacle::Unsuitable),
    }
}
