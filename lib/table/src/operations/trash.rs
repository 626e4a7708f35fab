//! Removed names. An inode that one of them leads to does not become an orphan.

mod limits;

use super::namespace::{Cause, with_attr};
use crate::level::{DEFAULT_QUOTA_LEVEL, TRASH_LEVEL};
use crate::records::{Body, dentry_probe};
use crate::state::{PATH_BYTES_MAX, PURGED_MAX, Trash, is_upload};
use crate::{Fault, Outcome, Table};
use holdfast_common::limits::LINKS_MAX;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::snapshots::CLONE_PREFIX;
use holdfast_proto::volume::{AccountKind, Purge, Restore, Trashed};

pub(super) fn is_kept(path: &[u8]) -> bool {
    let is_in_unfinished_clone = path.split(|byte| *byte == b'/').any(|name| name.starts_with(CLONE_PREFIX.as_bytes()));
    path.len() <= PATH_BYTES_MAX && !is_upload(path) && !is_in_unfinished_clone
}

impl Table {
    /// Must precede `drop_link`.
    pub(super) fn trash_name(
        &mut self,
        parent: InodeId,
        name: &[u8],
        inode: InodeId,
        cause: Cause<'_>,
        removed_ns: i64,
    ) {
        if self.policy().trash_s > 0
            && self.replica().is_none()
            && let Some(path) = self.view().recorded_path_in(parent.0, name).filter(|path| is_kept(path))
        {
            let removed_ns = self.volume.retention_time(removed_ns);
            let id = self.volume.take_trash_id();
            let (remover, was_replaced) = match cause {
                _ if self.feature_level() < TRASH_LEVEL => (None, false),
                Cause::Unlink(remover) => (remover.cloned(), false),
                Cause::Rename => (None, true),
            };
            let quota = self.quotas.of(AccountKind::Directory, inode.0).map(|it| Box::new(it.limits()));
            let (payer, inode, parent) = (self.payer_of_name(parent, inode), inode.0, parent.0);
            let follows_purged = false;
            self.add_trashed(Trashed {
                id,
                removed_ns,
                inode,
                path,
                parent,
                remover,
                was_replaced,
                payer,
                follows_purged,
                actor: self.scratch.actor.clone(),
                quota: quota.filter(|_| self.feature_level() >= DEFAULT_QUOTA_LEVEL),
            });
        }
    }

    /// `None` if the record is impossible.
    pub(crate) fn add_trashed(&mut self, trashed: Trashed) -> Option<()> {
        let inode = InodeId(trashed.inode);
        if !self.namespace.inodes().contains(&inode) || trashed.id > self.volume.last_trashed {
            return None;
        }
        self.trash.insert(trashed)?;
        self.namespace.set_orphan(inode, false);
        self.recount_trashed(inode);
        Some(())
    }

    /// Must follow every change of an inode that has, or had, an entry.
    pub(super) fn recount_trashed(&mut self, inode: InodeId) {
        self.trash.recount(inode, self.namespace.inodes().get(&inode));
    }

    /// The removed names that can be restored.
    pub fn trash(&self) -> &Trash {
        &self.trash
    }

    /// The id of the latest entry that the trash has had.
    #[must_use]
    pub fn last_trashed(&self) -> u64 {
        self.volume.last_trashed
    }

    pub(super) fn restore_name(&mut self, op: &Restore, now_ns: i64) -> Outcome<MutateResponse> {
        op.requester.iter().try_for_each(|by| self.check_own_restore(by, op))?;
        let (id, directory) =
            (self.trash.inode_of(op.id).ok_or(Code::NotFound)?, self.view().live_directory(op.parent)?);
        let (probe, inode) = (dentry_probe(directory, &op.name)?, self.namespace.known(id)?);
        if self.namespace.dentries().contains(&probe) {
            return Err(Code::Exists.into());
        }
        if self.namespace.known(directory)?.flags.contains(InodeFlags::IMMUTABLE)
            || inode.flags.intersects(InodeFlags::PROTECTION)
        {
            return Err(Code::NotPermitted.into());
        }
        if inode.nlink < LINKS_MAX {
            self.before_arrival(self.store_in(InodeId::ROOT), id, (directory, &op.name), now_ns)?;
            self.return_withheld(id, directory)?;
        }
        let mut inode = self.namespace.known(id)?;
        match &mut inode.body {
            // A kernel keeps a removed directory dead while a process holds it. A new birth time is a new generation there.
            Body::Directory { parent, .. } if inode.nlink == 0 => {
                (*parent, inode.nlink, inode.btime_ns) = (directory, 2, now_ns)
            }
            Body::Plain | Body::Symlink(_) if inode.nlink < LINKS_MAX => inode.nlink += 1,
            _ => return Err(Code::TooManyLinks.into()),
        }
        inode.ctime_ns = self.view().change_time(id, now_ns);
        if self.purge_rule_above(directory).is_some() {
            self.scratch.stamper.used(&mut inode);
        }
        let quota = self.trash.get(op.id).and_then(|it| it.quota);
        self.known_mut(id)?.clone_from(&inode);
        self.trash.remove(op.id);
        self.namespace.clear_orphan(id);
        self.add_name(directory, probe.to_key(), id, inode.kind, now_ns)?;
        self.enforce_lock(id, None, now_ns);
        // If the volume has too many quotas by now, the files matter more.
        if let Some(Err(broken @ Fault::Broken(_))) = quota.map(|it| self.set_quota(&it)) {
            return Err(broken);
        }
        Ok(with_attr(self.namespace.known(id)?.attr(id)))
    }

    pub(crate) fn purge(&mut self, op: &Purge) -> Outcome<()> {
        if op.ids.len() > PURGED_MAX {
            return Err(Code::TooBig.into());
        }
        for &id in &op.ids {
            let Some(inode) = self.trash.inode_of(id) else { continue };
            self.note_footprint(inode);
            let (uid, removed_ns) = (self.namespace.known(inode)?.uid, self.trash.remove(id).unwrap_or(i64::MIN));
            self.volume.note_purged(removed_ns);
            self.recount_trashed(inode);
            if self.feature_level() >= TRASH_LEVEL {
                self.trash.mark_successor(id, uid, removed_ns);
            }
            if self.namespace.known(inode)?.nlink == 0 && !self.trash.has(inode) {
                self.known_mut(inode)?.flags |= InodeFlags::PURGED;
                self.namespace.set_orphan(inode, true);
            }
        }
        Ok(())
    }
}
