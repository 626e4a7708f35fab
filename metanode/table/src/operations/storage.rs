//! Storage classes in the table: the volume's settings, those of inodes, and the layouts of block groups (decision 17).

use crate::level::STORAGE_LEVEL;
use crate::records::{Group, Slot};
use crate::state::chunks::groups::index::Set;
use crate::{Configuration, Denial, Outcome, Table};
use holdfast_common::{GroupId, InodeFlags, InodeId};
use holdfast_proto::classes::{Preference, SET_STORAGE_INODES_MAX, Target};
use holdfast_proto::meta::{Code, GroupState, MutateResponse};
use holdfast_proto::storage::{Compression, SetStorage, Storage};
use std::sync::Arc;

/// The settings that are given, or else the plain ones. `None` if they contradict the configuration.
pub(crate) fn storage_of(configuration: &Configuration, given: Option<&Storage>) -> Option<Storage> {
    let (k, m) = (configuration.data_shards.into(), configuration.parity_shards.into());
    let Some(given) = given else { return Some(Storage::plain(k, m)) };
    let has_code = given.layout(0).is_some_and(|first| (first.data_shards, first.parity_shards) == (k, m));
    (given.version > 0 && has_code && given.is_valid()).then(|| given.clone())
}

impl Table {
    /// The layouts, classes, compression and encryption of the volume.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// `None` while the volume has only the code of its creation, and so serves clients of earlier releases.
    pub fn own_storage(&self) -> Option<&Storage> {
        Some(self.storage()).filter(|storage| storage.version > 0)
    }

    /// The layout and compression of an inode's new data.
    pub fn write_target(&self, inode: InodeId) -> Target {
        self.storage.target(self.get_attr(inode).map_or(0, |attr| attr.flags), 0)
    }

    /// Ignores an earlier version, which a new leader may have heard last.
    pub(crate) fn update_storage(&mut self, new: Storage) -> Result<(), Code> {
        if self.configuration.is_some() {
            if new.version <= self.storage.version {
                return Ok(());
            }
            if !new.layouts.starts_with(&self.storage.layouts) || new.is_encrypted != self.storage.is_encrypted {
                return Err(Code::Invalid);
            }
        }
        if new.version > 0 {
            // The volume manager gives these settings only when no node can have an earlier build.
            self.counters.feature_level = self.feature_level().max(STORAGE_LEVEL);
            self.counters.groups_version += 1;
        }
        self.storage = Arc::new(new);
        Ok(())
    }

    /// No time changes: the files are the same to backup programs and S3 clients.
    pub(crate) fn set_storage(&mut self, op: &SetStorage) -> Outcome<MutateResponse> {
        let compression = op.compression.map(Compression::try_from).transpose().map_err(|_| Code::Invalid)?;
        let has_class = op.class.is_none_or(|class| self.storage.class(class).is_some());
        Denial::unless(self.own_storage().is_some(), Code::NotSupported, "the volume has no storage settings")?;
        Denial::unless(has_class, Code::Invalid, "the volume has no such storage class")?;
        Denial::unless(op.inodes.len() <= SET_STORAGE_INODES_MAX, Code::Invalid, "too many inodes in one request")?;
        for id in op.inodes.iter().copied().map(InodeId) {
            let Some(flags) = self.inodes.get(&id).map(|inode| inode.flags) else { continue };
            let old = Preference::of(flags.bits());
            let new = Preference {
                class: op.class.unwrap_or(old.class),
                compression: compression.unwrap_or(old.compression),
            };
            if new != old {
                self.known_mut(id)?.flags = (flags - InodeFlags::STORAGE) | new.flags();
                self.note_preference(id);
            }
        }
        let attr = if let [only] = op.inodes[..] { self.get_attr(InodeId(only)).ok() } else { None };
        Ok(MutateResponse { attr, ..MutateResponse::default() })
    }

    /// The number of a block group's layout.
    #[must_use]
    pub fn layout_of(&self, group: GroupId) -> u32 {
        self.groups.get(&group).map_or(0, |group| group.layout)
    }

    /// The number of parity shards in a block group's layout.
    pub fn parity_of(&self, group: GroupId) -> usize {
        self.storage.layout(self.layout_of(group)).map_or(0, |layout| layout.parity_shards as usize)
    }

    /// An estimate of the bytes in each slot of a block group.
    pub(crate) fn slot_bytes(&self, group: &Group) -> u64 {
        group.used_bytes / self.storage.layout(group.layout).map_or(1, |layout| layout.data_shards.max(1).into())
    }

    /// Whether a block group has no chunks, not even freed ones, and no class uses its layout.
    pub(crate) fn is_obsolete(&self, group: &Group) -> bool {
        group.used_bytes == 0 && self.storage.live_classes().all(|(_, class)| class.layout != group.layout)
    }

    /// Releases the disks of an obsolete block group. Those without another slot are remembered, because they may still have orphans.
    pub(crate) fn retire_group(&mut self, id: GroupId) -> Outcome<()> {
        let group = self.groups.get(&id).filter(|group| self.is_obsolete(group)).ok_or(Code::Changed)?.clone();
        // The volume manager knows only `retired_below`, so the groups of a layout retire in order.
        if self.retired_below().get(group.layout as usize) != Some(&id.0) {
            return Err(Code::Changed.into());
        }
        for (node, disk) in group.slots.iter().flat_map(Slot::disks) {
            let has_disk = |other: &Group| other.slots.iter().any(|slot| slot.member == Some((node, disk)));
            if !self.groups.of_disk(disk).any(|other| other != id && self.groups.get(&other).is_some_and(has_disk)) {
                self.departed.insert(disk, node);
            }
        }
        let retired =
            Group { state: GroupState::GroupRetired, slots: Arc::default(), epoch: group.epoch.next(), ..group };
        self.groups.insert(id, retired);
        Ok(())
    }

    /// For each layout, the id below which all of its block groups are retired.
    pub fn retired_below(&self) -> Vec<u64> {
        let lowest =
            |layout: u32| self.groups.ids(Set::InUse(layout)).next().map_or(self.counters.next_group, |id| id.0);
        (0..).take(self.own_storage().map_or(0, |it| it.layouts.len())).map(lowest).collect()
    }
}
