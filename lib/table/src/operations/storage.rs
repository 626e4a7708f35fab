//! Configures the volume, and sets the storage classes of inodes (decision 17).

use crate::level::STORAGE_LEVEL;
use crate::level::STORES_LEVEL;
use crate::records::root_directory;
use crate::state::Configuration;
use crate::{Denial, Outcome, Table};
use holdfast_common::limits::SHARDS_MAX;
use holdfast_common::{Incarnation, InodeFlags, InodeId, VolumeId};
use holdfast_proto::classes::{Preference, SET_STORAGE_INODES_MAX, Target};
use holdfast_proto::meta::{Code, Configure, MutateResponse};
use holdfast_proto::storage::{Compression, SetStorage, Storage};

/// The settings that are given, or else the plain ones. `None` if they contradict the configuration.
pub(crate) fn storage_of(configuration: &Configuration, given: Option<&Storage>) -> Option<Storage> {
    let (k, m) = (configuration.data_shards.into(), configuration.parity_shards.into());
    let Some(given) = given else { return Some(Storage::plain(k, m)) };
    let has_code = given.layout(0).is_some_and(|first| (first.data_shards, first.parity_shards) == (k, m));
    (given.version > 0 && has_code && given.is_valid()).then(|| given.clone())
}

impl Table {
    /// The size of the chunks that are in object stores, before compression.
    #[must_use]
    pub fn cold_bytes(&self) -> u64 {
        let usage = if self.storage().has_stores() { self.chunks.usage() } else { Vec::new() };
        usage.iter().filter(|it| self.storage().store_of(it.layout).is_some()).map(|it| it.plain_bytes).sum()
    }

    /// The layout and compression of an inode's new data.
    pub fn write_target(&self, inode: InodeId) -> Target {
        self.storage().write_target(self.get_attr(inode).map_or(0, |attr| attr.flags))
    }

    /// No time changes: the files are the same to backup programs and S3 clients.
    pub(crate) fn set_storage(&mut self, op: &SetStorage) -> Outcome<MutateResponse> {
        let compression = op.compression.map(Compression::try_from).transpose().map_err(|_| Code::Invalid)?;
        let has_class = op.class.is_none_or(|class| self.storage().class(class).is_some());
        Denial::unless(self.own_storage().is_some(), Code::NotSupported, "the volume has no storage settings")?;
        Denial::unless(has_class, Code::Invalid, "the volume has no such storage class")?;
        Denial::unless(op.inodes.len() <= SET_STORAGE_INODES_MAX, Code::Invalid, "too many inodes in one request")?;
        for id in op.inodes.iter().copied().map(InodeId) {
            let Some(flags) = self.namespace.inodes().get(&id).map(|inode| inode.flags) else { continue };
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

    pub(crate) fn configure(&mut self, op: &Configure, now_ns: i64) -> Outcome<MutateResponse> {
        let wanted = configuration(op)?;
        let identity = |it: &Configuration| (it.volume, it.incarnation, it.data_shards, it.parity_shards);
        if self.configuration().is_some_and(|present| identity(present) != identity(&wanted)) {
            return Err(Code::Invalid.into());
        }
        let (storage, is_first) =
            (storage_of(&wanted, op.storage.as_ref()).ok_or(Code::Invalid)?, self.configuration().is_none());
        let former_step_s = self.ages().step_s();
        if self.chunks.groups_mut().update_storage(storage, is_first)? {
            // The volume manager gives these settings only when no node can have an earlier build.
            self.volume.raise_level(if self.storage().has_stores() { STORES_LEVEL } else { STORAGE_LEVEL });
        }
        self.note_step_change(former_step_s, now_ns);
        if is_first {
            self.namespace.insert_inode(InodeId::ROOT, root_directory(now_ns));
        }
        self.volume.configure(wanted, &self.sessions);
        Ok(MutateResponse::default())
    }
}

fn configuration(op: &Configure) -> Result<Configuration, Code> {
    let data_shards = u8::try_from(op.data_shards).map_err(|_| Code::Invalid)?;
    let parity_shards = u8::try_from(op.parity_shards).map_err(|_| Code::Invalid)?;
    if op.volume == 0 || data_shards == 0 || usize::from(data_shards) + usize::from(parity_shards) > SHARDS_MAX {
        return Err(Code::Invalid);
    }
    Ok(Configuration {
        volume: VolumeId(op.volume),
        incarnation: Incarnation(op.incarnation),
        data_shards,
        parity_shards,
        quota_bytes: op.quota_bytes,
        name: op.name.clone(),
    })
}
