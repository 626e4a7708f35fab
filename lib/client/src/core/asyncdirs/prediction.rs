//! Computes from the cache what the table will make of a change (decision 23). Pure.
//!
//! Only the common, successful cases are predicted; the table decides everything else, and every error. The rules must be those of
//! `lib/table/src`: the simulation compares the two.

mod content;
mod xattrs;

use crate::core::namespace::Facts;
use crate::core::{Cache, Moment};
use bytes::Bytes;
use holdfast_common::limits::{DIRECTORY_BYTES, LINKS_MAX, NAME_BYTES_MAX, SYMLINK_BYTES_MAX};
use holdfast_common::mode::{SET_GID, without_suid_sgid};
use holdfast_common::{InodeFlags, InodeId, Rights};
use holdfast_proto::bucket::STORE;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, CreateNode, DirectoryEntry, Kind, Link, OwnerIds, Rename, SetAttr, Unlink, Xattr};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::timeline::CORRECTION_NS_MIN;
use holdfast_proto::volume::Rules;

/// Reason why a change is not deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The leader may grant what is missing.
    Unleased,
    Unsuitable,
}

type Outcome<T> = Result<T, Obstacle>;

pub(super) fn require(is_suitable: bool) -> Outcome<()> {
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
    /// All extended attributes of the last inode, if they change.
    pub(crate) xattrs: Option<Vec<Xattr>>,
    /// The length of a copy.
    pub(crate) covered_bytes: u64,
    /// The inode with whose creation it must share a batch.
    pub(crate) joined: Option<InodeId>,
    pub(crate) time_ns: i64,
}

/// The inputs of a prediction beside the cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) rules: Rules,
    pub(crate) squashes_root: bool,
    pub(crate) new_inode: u64,
    /// The change is dated later if an inode's last change was.
    pub(crate) time_ns: i64,
}

pub(crate) fn predict(cache: &Cache, op: &Op, terms: &Terms, now: Moment) -> Outcome<Prediction> {
    let out = Prediction { time_ns: terms.time_ns, ..Prediction::default() };
    let mut predictor = Predictor { cache, terms, now, out };
    match op {
        Op::Create(op) => predictor.create(op),
        Op::Link(op) => predictor.link(op),
        Op::Unlink(op) => predictor.unlink(op),
        Op::Rename(op) => predictor.rename(op),
        Op::SetAttr(op) => predictor.set_attr(op),
        Op::SetAcl(op) => predictor.set_acl(op),
        Op::SetXattr(op) => predictor.set_xattr(op),
        Op::CopyRange(op) => predictor.copy(op),
        _ => Err(Obstacle::Unsuitable),
    }?;
    require(!terms.squashes_root || predictor.out.attrs.iter().all(is_unprivileged))?;
    Ok(predictor.out)
}

/// Each operation first reads all its inodes, which settles the time, and then changes them.
struct Predictor<'a> {
    cache: &'a Cache,
    terms: &'a Terms,
    now: Moment,
    out: Prediction,
}

impl<'a> Predictor<'a> {
    /// Inodes with `chattr` flags are left to the table.
    fn read(&mut self, inode: u64) -> Outcome<&'a Facts> {
        require(!self.cache.is_changing(InodeId(inode)) && tag_of(InodeId(inode)) == 0)?;
        let facts = self.cache.facts(InodeId(inode), self.now).ok_or(Obstacle::Unleased)?;
        let known = InodeFlags::SNAPSHOTS | InodeFlags::STORAGE | InodeFlags::ACCESS_ACL | InodeFlags::DEFAULT_ACL;
        require(facts.attr.flags & !known.bits() == 0 && facts.attr.nlink > 0)?;
        require(!self.terms.squashes_root || is_unprivileged(&facts.attr))?;
        // The date of a wrong clock must not spread to other inodes.
        require(facts.attr.ctime_ns.saturating_sub(self.out.time_ns) < CORRECTION_NS_MIN)?;
        self.out.time_ns = self.out.time_ns.max(facts.attr.ctime_ns.saturating_add(1));
        self.cache.may_defer(InodeId(inode)).then_some(facts).ok_or(Obstacle::Unleased)
    }

    /// The inode that a name leads to, and its cookie; or none, and the next cookie.
    fn find(&mut self, directory: u64, name: &[u8]) -> Outcome<(Option<&'a Facts>, u64)> {
        require(!matches!(name, b"" | b"." | b"..") && name.len() <= NAME_BYTES_MAX)?;
        require(!name.contains(&b'/') && !name.contains(&0))?;
        require(directory != InodeId::ROOT.0 || name != STORE.as_bytes())?;
        let names = self.read(directory)?.names.as_ref().ok_or(Obstacle::Unsuitable)?;
        match names.get(name).ok_or(Obstacle::Unleased)? {
            InodeId(0) => Ok((None, names.next_cookie)),
            inode => Ok((Some(self.read(inode.0)?), names.cookie(name))),
        }
    }

    /// The directory quotas above a directory or a new file, unless another kind of limit may refuse a change there.
    fn quotas_of(&mut self, inode: u64) -> Outcome<&'a [u8]> {
        let Rules { has_quotas, has_only_directory_quotas, barrier, .. } = self.terms.rules;
        if !has_quotas {
            return Ok(&[]);
        }
        require(has_only_directory_quotas)?;
        let facts = self.read(inode)?;
        let missing = if facts.names.is_some() { Obstacle::Unleased } else { Obstacle::Unsuitable };
        let scope = facts.scope.as_ref().filter(|it| it.barrier >= barrier).ok_or(missing)?;
        scope.payer.as_deref().ok_or(Obstacle::Unsuitable)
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

    fn create(&mut self, op: &CreateNode) -> Outcome<()> {
        let is_device = matches!(op.kind(), Kind::CharDevice | Kind::BlockDevice);
        require(!op.unnamed && !(self.terms.squashes_root && (is_device || op.gid == 0)))?;
        // A new inode has no bytes to charge.
        self.quotas_of(op.parent)?;
        let (None, cookie) = self.find(op.parent, &op.name)? else { return Err(Obstacle::Unsuitable) };
        let parent = self.read(op.parent)?;
        let mut attr = new_attr(op, self.terms.new_inode, &parent.attr, self.out.time_ns)?;
        require(!self.terms.squashes_root || attr.uid != 0)?;
        self.out.xattrs = xattrs::inherit_acl(parent, op, &mut attr)?;
        self.set_name(op.parent, &op.name, &attr, Some(cookie))?;
        self.change(attr);
        self.out.created = Some((Rights::of_deferred_create(op.kind() == Kind::File, op.open), InodeId(op.parent)));
        Ok(())
    }

    fn link(&mut self, op: &Link) -> Outcome<()> {
        let quotas = self.quotas_of(op.parent)?;
        let (None, cookie) = self.find(op.parent, &op.name)? else { return Err(Obstacle::Unsuitable) };
        let source = self.read(op.inode)?.attr;
        require(source.kind() != Kind::Directory && source.nlink < LINKS_MAX)?;
        require(quotas.is_empty() || quotas == self.quotas_of(op.inode)?)?;
        self.set_name(op.parent, &op.name, &source, Some(cookie))?;
        self.change(source).nlink += 1;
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
        require(op.parent == op.new_parent || self.quotas_of(op.parent)? == self.quotas_of(op.new_parent)?)?;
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

    /// A change of attributes may also change extended attributes, so those must be known.
    fn read_owned(&mut self, inode: u64, if_owner: Option<OwnerIds>) -> Outcome<&'a Facts> {
        let facts = self.read(inode)?;
        let Attr { uid, gid, .. } = facts.attr;
        require(facts.xattrs.is_some() && if_owner.is_none_or(|ids| (ids.uid, ids.gid) == (uid, gid)))?;
        require(!self.terms.squashes_root || uid != 0).map(|()| facts)
    }

    fn set_attr(&mut self, op: &SetAttr) -> Outcome<()> {
        let is_empty = *op == SetAttr { inode: op.inode, ..SetAttr::default() };
        let Rules { has_quotas, has_only_directory_quotas, .. } = self.terms.rules;
        let may_charge = op.uid.or(op.gid).is_some() && has_quotas && !has_only_directory_quotas;
        require(!is_empty && !may_charge && op.ctime_ns.is_none())?;
        require(!self.terms.squashes_root || op.uid != Some(0))?;
        let facts = self.read_owned(op.inode, op.if_owner)?;
        self.out.xattrs = op.mode.and_then(|mode| xattrs::after_chmod(facts, mode));
        let attr = self.change(facts.attr);
        op.size_bytes.map_or(Ok(()), |size_bytes| content::truncate(attr, size_bytes))?;
        attr.mode = op.mode.map_or(attr.mode, |mode| mode & 0o7777);
        (attr.uid, attr.gid) = (op.uid.unwrap_or(attr.uid), op.gid.unwrap_or(attr.gid));
        if op.kill_suid_sgid && attr.kind() != Kind::Directory {
            attr.mode = without_suid_sgid(attr.mode);
        }
        attr.atime_ns = if op.atime_now { attr.ctime_ns } else { op.atime_ns.unwrap_or(attr.atime_ns) };
        attr.mtime_ns = if op.mtime_now { attr.ctime_ns } else { op.mtime_ns.unwrap_or(attr.mtime_ns) };
        Ok(())
    }
}

/// Whether root squash allows every change of a directory's names, or of an inode. The table's rules are finer.
fn is_unprivileged(attr: &Attr) -> bool {
    let is_shared_directory = attr.kind() == Kind::Directory && attr.mode & 0o1030 == 0o030;
    attr.gid != 0 && (attr.uid != 0 || is_shared_directory)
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
