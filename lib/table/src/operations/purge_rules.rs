//! Purge rules, and the check of each name that a purge removes (decision 42). A job outside the table finds the names.

use super::trash::is_kept;
use crate::level::PURGE_RULES_LEVEL;
use crate::records::Inode;
use crate::state::PAGE;
use crate::{Denial, Outcome, Table};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::bucket::STORE;
use holdfast_proto::meta::{Code, Kind};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{PurgeRule, Removal, RemovedName};

impl Table {
    /// The rules of the directories that are not deleted.
    pub fn purge_rules(&self) -> impl Iterator<Item = PurgeRule> {
        self.volume.purge_rules.iter().copied().filter(|it| self.view().live_directory(it.directory).is_ok())
    }

    /// A rule stays while the trash has its directory.
    pub(crate) fn set_purge_rule(&mut self, rule: PurgeRule, now_ns: i64) -> Outcome<()> {
        Denial::unless(self.feature_level() >= PURGE_RULES_LEVEL, Code::NotSupported, "finish the upgrade first")?;
        let directory = self.view().live_directory(rule.directory)?;
        let mut rules = self.volume.purge_rules.clone();
        let is_set = rules.iter().any(|it| it.directory == rule.directory);
        rules.retain(|it| it.directory != rule.directory && self.namespace.inodes().contains(&InodeId(it.directory)));
        if rule.unused_s == 0 {
            Denial::unless(is_set, Code::NotFound, "the directory has no purge rule")?;
        } else {
            Denial::unless(self.policy().trash_s > 0, Code::Invalid, "a purge rule needs the trash")?;
            Denial::unless(!self.is_in_store_directory(directory), Code::Invalid, "no purge rule applies to .s3")?;
            Denial::unless(rules.len() < PurgeRule::COUNT_MAX, Code::TooBig, "a volume can have 256 purge rules")?;
            rules.insert(rules.partition_point(|it| it.directory < rule.directory), rule);
        }
        let former_step_s = self.ages().step_s();
        self.volume.set_purge_rules(rules);
        self.note_step_change(former_step_s, now_ns);
        Ok(())
    }

    fn is_in_store_directory(&self, directory: InodeId) -> bool {
        let store = self.view().dentry(InodeId::ROOT, STORE.as_bytes());
        store.is_some_and(|it| self.namespace.ancestry().is_within(directory, it.inode))
    }

    /// The rule for the files in a directory.
    pub(super) fn purge_rule_above(&self, directory: InodeId) -> Option<PurgeRule> {
        let rules = Some(&self.volume.purge_rules).filter(|it| !it.is_empty())?;
        let own = |it: InodeId| Some(rules[rules.binary_search_by_key(&it.0, |rule| rule.directory).ok()?]);
        self.namespace.ancestry().upward(directory).find_map(own)
    }

    /// A lower bound of the running time since a file's last use. `None` if no rule can take it.
    pub(crate) fn idle_s(&self, id: InodeId, inode: &Inode, unused_since_ns: i64) -> Option<u64> {
        let is_protected = inode.flags.intersects(InodeFlags::PROTECTION) || self.namespace.ancestry().is_pinned(id);
        // Without a timeline, only the wall clock would tell.
        let timeline = self.volume.timeline().filter(|_| inode.kind == Kind::File && tag_of(id) == 0 && !is_protected);
        u64::try_from(timeline?.age_ns(unused_since_ns) / 1_000_000_000).ok()
    }

    pub(super) fn check_purge(&self, op: &Removal, name: &RemovedName) -> Outcome<()> {
        let (parent, id) = (InodeId(name.parent), InodeId(name.inode));
        let inode = self.view().inode(id)?;
        let idle_s = self.idle_s(id, &inode, self.ages().of_inode(&inode).unused_since_ns);
        let is_due = self.purge_rule_above(parent).is_some_and(|rule| idle_s >= Some(rule.unused_s))
            && !op.inodes_in_use.contains(&id.0)
            && !self.is_in_store_directory(parent)
            && self.view().recorded_path_in(parent.0, &name.name).is_some_and(|path| is_kept(&path));
        Denial::unless(is_due, Code::Changed, "no purge rule takes the file now")?;
        let fits = self.has_room_in_trash(parent, id, inode.mapped_pages.saturating_mul(PAGE));
        Ok(Denial::unless(fits, Code::NoSpace, "the trash cannot keep the file")?)
    }
}
