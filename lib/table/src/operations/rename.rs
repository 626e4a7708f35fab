//! Rename as Linux has it: replacing, NOREPLACE, EXCHANGE, WHITEOUT, never a directory into itself.

use super::namespace::{Cause, with_attr};
use super::versions::Leaving;
use crate::guards::crossing::crossed_quotas;
use crate::records::{Body, Dentry, NameProbe, dentry_probe};
use crate::{Broken, Outcome, Table, broken};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, CreateNode, Kind, MutateResponse, OwnerIds, Rename};

/// One side of a rename.
struct Place {
    parent: InodeId,
    probe: NameProbe,
}

impl Place {
    fn leaving(&self, successor: Option<Dentry>, to: Option<&Self>) -> Leaving {
        let is_replaced = successor.is_some_and(|it| it.kind == Kind::File);
        let name = |place: &Self| Bytes::copy_from_slice(place.probe.name());
        Leaving { parent: self.parent, name: name(self), is_replaced, to: to.map(|it| (it.parent, name(it))) }
    }
}

impl Table {
    pub(crate) fn rename(&mut self, op: &Rename, now_ns: i64) -> Outcome<MutateResponse> {
        if op.whiteout.is_some() {
            self.check_inodes_left(1)?;
        }
        let crossed = crossed_quotas(self.view(), &self.quotas, op);
        let response = self.move_name(op, now_ns)?;
        self.note_rename(op, now_ns);
        crossed.into_iter().for_each(|directory| self.recount_quota(directory));
        // Two names of one file both stay.
        if let Some(OwnerIds { uid, gid }) = op.whiteout
            && self.lookup(InodeId(op.parent), &op.name).is_err()
        {
            let (parent, name, kind) = (op.parent, op.name.clone(), Kind::CharDevice.into());
            self.create(&CreateNode { parent, name, kind, uid, gid, ..CreateNode::default() }, now_ns)?;
        }
        Ok(response)
    }

    fn move_name(&mut self, op: &Rename, now_ns: i64) -> Outcome<MutateResponse> {
        if op.exchange && (op.no_replace || op.whiteout.is_some()) {
            return Err(Code::Invalid.into());
        }
        let from = Place { parent: InodeId(op.parent), probe: dentry_probe(InodeId(op.parent), &op.name)? };
        let to = Place { parent: InodeId(op.new_parent), probe: dentry_probe(InodeId(op.new_parent), &op.new_name)? };
        self.view().directory(from.parent)?;
        let new_parent_dead = self.view().directory(to.parent)?.nlink == 0;
        let source = self.namespace.dentries().get(&from.probe).ok_or(Code::NotFound)?;
        let target = self.namespace.dentries().get(&to.probe);
        if new_parent_dead {
            return Err(Code::NotFound.into());
        }
        match target {
            Some(_) if op.no_replace => return Err(Code::Exists.into()),
            None if op.exchange => return Err(Code::NotFound.into()),
            Some(_) | None => {}
        }
        if source.kind == Kind::Directory && self.namespace.is_inside(to.parent, source.inode)? {
            return Err(Code::Invalid.into());
        }
        let Some(target) = target else { return self.rename_to_new_name(&from, &to, source, now_ns) };
        // As Linux does it: a target that is an ancestor of the source is not empty, whatever the source is.
        if target.kind == Kind::Directory && self.namespace.is_inside(from.parent, target.inode)? {
            return Err(if op.exchange { Code::Invalid } else { Code::NotEmpty }.into());
        }
        if source.inode == target.inode {
            let attr = self.namespace.known(source.inode)?.attr(source.inode);
            return Ok(MutateResponse { other_attr: op.exchange.then_some(attr), ..with_attr(attr) });
        }
        match op.exchange {
            true => self.exchange(&from, &to, source, target, now_ns),
            false => self.rename_over(&from, &to, source, target, now_ns),
        }
    }

    fn rename_to_new_name(&mut self, from: &Place, to: &Place, source: Dentry, now_ns: i64) -> Outcome<MutateResponse> {
        self.keep_names(|| vec![from.leaving(None, Some(to))], now_ns)?;
        self.before_version_return(source.inode, from.parent, to.parent)?;
        self.remove_name(from.parent, &from.probe, now_ns)?;
        self.add_name(to.parent, to.probe.to_key(), source.inode, source.kind, now_ns)?;
        self.note_version_move(source.inode, from.parent, to.parent)?;
        self.moved(source.inode, to.parent, now_ns)
    }

    fn rename_over(
        &mut self,
        from: &Place,
        to: &Place,
        source: Dentry,
        target: Dentry,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        self.check_removable(target, source.kind == Kind::Directory)?;
        self.keep_names(|| vec![from.leaving(None, Some(to)), to.leaving(Some(source), None)], now_ns)?;
        self.remove_name(from.parent, &from.probe, now_ns)?;
        // The kinds agree, so the new parent keeps its count: the replaced directory goes, the moved one comes.
        self.redirect(to, source, now_ns)?;
        self.trash_name(to.parent, to.probe.name(), target.inode, Cause::Rename, now_ns);
        let replaced = self.drop_removed(target.inode, to.parent, now_ns)?;
        let response = self.moved(source.inode, to.parent, now_ns)?;
        Ok(MutateResponse { other_attr: Some(replaced), ..response })
    }

    fn exchange(
        &mut self,
        from: &Place,
        to: &Place,
        source: Dentry,
        target: Dentry,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        self.keep_names(|| vec![from.leaving(Some(target), Some(to)), to.leaving(Some(source), Some(from))], now_ns)?;
        self.redirect(from, target, now_ns)?;
        self.redirect(to, source, now_ns)?;
        match (source.kind == Kind::Directory, target.kind == Kind::Directory) {
            (true, false) => self.move_parent_link(from.parent, to.parent)?,
            (false, true) => self.move_parent_link(to.parent, from.parent)?,
            (true, true) | (false, false) => {}
        }
        let other = self.moved(target.inode, from.parent, now_ns)?;
        let response = self.moved(source.inode, to.parent, now_ns)?;
        Ok(MutateResponse { other_attr: other.attr, ..response })
    }

    /// Lets a name that is there lead elsewhere; it keeps its cookie.
    fn redirect(&mut self, place: &Place, to: Dentry, now_ns: i64) -> Result<(), Broken> {
        let Some(dentry) = self.namespace.dentries().get(&place.probe) else {
            return broken(format!("a checked entry of directory {} is not there", place.parent));
        };
        self.note_footprint(dentry.inode);
        self.note_footprint(to.inode);
        self.namespace.redirect(&mut self.snapshots, place.probe.to_key(), dentry, to);
        self.known_mut(place.parent)?.touch(now_ns);
        self.note_place(to.inode, place.parent)
    }

    fn move_parent_link(&mut self, from: InodeId, to: InodeId) -> Result<(), Broken> {
        self.known_mut(from)?.nlink -= 1;
        self.known_mut(to)?.nlink += 1;
        Ok(())
    }

    /// The inode has its new place; a directory's `..` follows.
    fn moved(&mut self, id: InodeId, new_parent: InodeId, now_ns: i64) -> Outcome<MutateResponse> {
        let mut inode = self.changed_mut(id, now_ns)?;
        if let Body::Directory { parent, .. } = &mut inode.body {
            *parent = new_parent;
        }
        Ok(with_attr(inode.attr(id)))
    }
}
