//! Gives a copy the settings of the table that it replaces, and describes the changes of access and protection that remain
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)). It runs in the importer, never in apply.

use crate::level::PURGE_RULES_LEVEL;
use crate::{Outcome, Table};
use holdfast_common::{AclKind, InodeFlags, InodeId, SessionId};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::{Code, CreateNode, Kind, SetXattr};
use holdfast_proto::object::{Record, Settings};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{AccountKind, Policy, PurgeRule, Quota, Schedule, Snapshot};
use std::collections::BTreeMap;

const STORE: &[u8] = b".s3";
const DELIVERY: &[u8] = b"delivery";

/// The names of the settings that differed, if any did.
type Kept = Outcome<Option<String>>;
type Keep = fn(&mut Table, &Table) -> Kept;

impl Table {
    /// Returns one sentence for each setting that stays although the copy differs, and for each change of access or protection.
    /// `current` is `None` if the volume's table cannot be read.
    pub fn keep_settings(&mut self, current: Option<&Self>) -> Vec<String> {
        let Some(current) = current else { return vec![self.describe_settings()] };
        let mut notes = self.access_changes(current);
        let parts: [(&str, Keep); 7] = [
            ("mode, trash, feed and replications", Self::keep_policy),
            ("quotas", Self::keep_quotas),
            ("snapshot schedules", Self::keep_schedules),
            ("purge rules", Self::keep_purge_rules),
            ("snapshot holds", Self::keep_snapshot_holds),
            ("bucket settings", Self::keep_bucket),
            ("position of event delivery", Self::keep_delivery),
        ];
        for (title, keep) in parts {
            let mut next = self.clone();
            next.volume.raise_level(current.feature_level());
            let kept = keep(&mut next, current);
            let footprints = std::mem::take(&mut next.scratch).footprints;
            match (kept, next.book(footprints)) {
                (Ok(None), _) => {}
                (Ok(Some(names)), Ok(_)) => {
                    notes.push(format!("the volume keeps its present {names}, not the export's"));
                    *self = next;
                }
                _ => notes.push(format!("the volume cannot keep its present {title}, and gets the export's")),
            }
        }
        notes
    }

    fn describe_settings(&self) -> String {
        let (policy, bucket) = (self.policy(), self.bucket().differences(&Settings::default()));
        format!(
            "the present settings cannot be read, so check those of the export, and its file permissions: \
             mode {}, trash {} s, quotas: {}, snapshot schedules: {}, replications: {}, bucket settings: {}",
            policy.mode().as_str_name().to_lowercase().replace('_', "-"),
            policy.trash_s,
            self.quotas.len(),
            self.snapshots.schedules().count(),
            policy.replications.len(),
            bucket.as_deref().unwrap_or("none"),
        )
    }

    fn access_changes(&self, current: &Self) -> Vec<String> {
        let access = |table: &Self, id: InodeId| {
            let acls = [AclKind::Access, AclKind::Default].map(|kind| table.get_xattr(id, kind.xattr()).ok());
            table
                .namespace
                .inodes()
                .get(&id)
                .map(|it| (it.mode, it.uid, it.gid, it.flags & InodeFlags::PROTECTION, acls))
        };
        let common = self.namespace.inodes().iter().map(|(id, _)| id).filter(|id| self.shares_inode(current, id.0));
        let mut changed =
            common.filter(|id| access(self, *id) != access(current, *id)).filter_map(|id| self.view().path_of(id));
        let mut notes = Vec::new();
        if let Some(first) = changed.next() {
            let (path, more) = (String::from_utf8_lossy(&first), changed.count());
            let others = if more > 0 { format!(" and {more} more") } else { String::new() };
            notes.push(format!("the owner, mode, ACL or chattr flags change: '/{}'{others}", path.escape_debug()));
        }
        for (one, other, effect) in
            [(current, self, "later snapshots that are lost"), (self, current, "deleted snapshots that return")]
        {
            let count = one.snapshots.starting_at(0).filter(|it| !it.is_deleted && !other.has_snapshot(it)).count();
            notes.extend((count > 0).then(|| format!("{effect}: {count}")));
        }
        match (self.replica(), current.replica()) {
            (Some(_), None) => {
                notes.push("the volume becomes a replica again; see 'holdfast replication promote'".into())
            }
            (None, Some(_)) => {
                notes.push("the volume stops being a replica, and gets the export's mode and replications".into())
            }
            _ => {}
        }
        notes
    }

    /// After an earlier import, the same number may belong to another inode.
    fn shares_inode(&self, other: &Self, inode: u64) -> bool {
        let birth = |table: &Self| {
            table.namespace.inodes().get(&InodeId(inode)).filter(|it| it.nlink > 0).map(|it| it.btime_ns)
        };
        birth(self).is_some() && birth(self) == birth(other)
    }

    fn has_snapshot(&self, snapshot: &Snapshot) -> bool {
        self.snapshots.get(snapshot.id).is_some_and(|it| it.created_ns == snapshot.created_ns)
    }

    fn amend(&mut self, changes: Vec<Change>, title: &str) -> Kept {
        let kept = (!changes.is_empty()).then(|| title.to_owned());
        for change in changes {
            self.manage(&change.into(), SessionId(0), self.last_time_ns())?;
        }
        Ok(kept)
    }

    /// The state of a replica describes its tree, and so comes from the copy.
    fn keep_policy(&mut self, current: &Self) -> Kept {
        let old = self.policy().clone();
        let mut new = Policy { version: old.version, replica: old.replica.clone(), ..current.policy().clone() };
        if old.rates.is_some() {
            new.rates.get_or_insert_default();
        }
        if old.backups.is_some() {
            new.backups.get_or_insert_default();
        }
        if self.replica().is_some() != current.replica().is_some() {
            (new.mode, new.replications) = (old.mode, old.replications.clone());
        }
        self.amend(Vec::from_iter((new != old).then_some(Change::SetPolicy(new))), "mode, trash, feed and replications")
    }

    /// A directory that only the copy has keeps its quota.
    fn keep_quotas(&mut self, current: &Self) -> Kept {
        let is_shared = |quota: &Quota| {
            quota.account.is_some_and(|it| it.kind() != AccountKind::Directory || self.shares_inode(current, it.id))
        };
        let [old, new] = [&*self, current].map(|table| {
            let shared = table.quotas.accounts_from(0).filter(|(_, it)| is_shared(it) && !it.is_default);
            shared.map(|(key, it)| (key, it.limits())).collect::<BTreeMap<_, _>>()
        });
        let removed = old.iter().filter(|(key, _)| !new.contains_key(*key)).filter_map(|(_, it)| it.account);
        let set = new.iter().filter(|(key, it)| old.get(*key) != Some(*it)).map(|(_, it)| Change::SetQuota(*it));
        self.amend(removed.map(Change::RemoveQuota).chain(set).collect(), "quotas")
    }

    /// A restore must not bring back a rule that was removed.
    fn keep_purge_rules(&mut self, current: &Self) -> Kept {
        let [old, new] = [&*self, current]
            .map(|table| Vec::from_iter(table.purge_rules().filter(|it| self.shares_inode(current, it.directory))));
        let removed = old.iter().filter(|it| !new.contains(it)).map(|it| PurgeRule { unused_s: 0, ..*it });
        let may_add = self.policy().trash_s > 0 && self.feature_level() >= PURGE_RULES_LEVEL;
        let added = new.iter().copied().filter(|it| may_add && !old.contains(it));
        self.amend(removed.chain(added).map(Change::SetPurgeRule).collect(), "purge rules")
    }

    fn keep_schedules(&mut self, current: &Self) -> Kept {
        let [old, new] = [&*self, current].map(|table| {
            Vec::from_iter(table.snapshots.schedules().filter(|it| self.shares_inode(current, it.directory)).cloned())
        });
        if old == new {
            return Ok(None);
        }
        let removed = old.into_iter().map(|it| Schedule { keep_count: 0, ..it });
        self.amend(removed.chain(new).map(Change::SetSchedule).collect(), "snapshot schedules")
    }

    /// The mark of an incomplete directory describes the tree, and so comes from the copy.
    fn keep_snapshot_holds(&mut self, current: &Self) -> Kept {
        let [old, new] = [&*self, current].map(|table| {
            let is_shared = |id| current.snapshots.get(id).is_some_and(|it| self.has_snapshot(it));
            let all = table.volume.snapshot_holds.iter();
            Vec::from_iter(all.filter(|it| it.is_lasting && it.directory == 0 && is_shared(it.snapshot)).cloned())
        });
        let kept = (old != new).then(|| "snapshot holds".to_owned());
        let others = self.volume.snapshot_holds.iter().filter(|it| !old.contains(it)).cloned();
        self.volume.set_snapshot_holds(others.chain(new).collect());
        Ok(kept)
    }

    fn record_at(&self, names: &[&[u8]]) -> Option<(InodeId, Record)> {
        let inode = names
            .iter()
            .try_fold(InodeId::ROOT, |parent, name| self.lookup(parent, name).map(|it| InodeId(it.inode)))
            .ok()?;
        Some((inode, Record::read(self.view().key_entry(inode).ok()?.record)))
    }

    fn put_record(&mut self, inode: InodeId, record: &Record) -> Outcome<()> {
        let value = [&self.view().inode(inode)?.data_version.to_le_bytes()[..], &record.to_bytes()].concat().into();
        let op = SetXattr { inode: inode.0, name: RECORD_XATTR.into(), value, ..SetXattr::default() };
        self.set_xattr(&op, self.last_time_ns()).map(drop)
    }

    fn stored_bucket(&self) -> Option<Settings> {
        self.record_at(&[STORE])?.1.settings
    }

    fn bucket(&self) -> Settings {
        self.stored_bucket().unwrap_or_default()
    }

    fn keep_bucket(&mut self, current: &Self) -> Kept {
        let old = self.bucket();
        let new = old.for_returning_versions(current.stored_bucket().filter(|it| !it.is_sealed));
        let Some(names) = old.differences(&new) else { return Ok(None) };
        // A replica serves the settings of its snapshot.
        if self.replica().is_some() {
            return Err(Code::NotPermitted.into());
        }
        if self.stored_bucket().is_none() {
            let (root, kind) = (self.get_attr(InodeId::ROOT)?, Kind::Directory.into());
            let op = CreateNode {
                parent: root.inode,
                name: STORE.into(),
                kind,
                mode: 0o700,
                uid: root.uid,
                gid: root.gid,
                exclusive: true,
                ..CreateNode::default()
            };
            self.create(&op, self.last_time_ns())?;
        }
        let store = InodeId(self.lookup(InodeId::ROOT, STORE)?.inode);
        self.put_record(store, &Record { settings: Some(new), ..Record::default() })?;
        Ok(Some(format!("bucket {names}")))
    }

    /// Events that were delivered since the copy was made are not sent again.
    fn keep_delivery(&mut self, current: &Self) -> Kept {
        let incarnation = |table: &Self| table.configuration().map(|it| it.incarnation);
        let both = self.record_at(&[STORE, DELIVERY]).zip(current.record_at(&[STORE, DELIVERY]));
        let Some(((inode, old), (_, new))) = both else { return Ok(None) };
        let delivered = new.delivered.min(self.events.last_event());
        if delivered <= old.delivered || incarnation(self) != incarnation(current) || self.replica().is_some() {
            return Ok(None);
        }
        self.put_record(inode, &Record { delivered, ..old })?;
        Ok(Some("position of event delivery".into()))
    }
}
