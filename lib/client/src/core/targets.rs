//! Chooses the layout and the compression of written data (decision 17). The table accepts any, and its leader corrects them later.

use super::Core;
use super::effects::WriteId;
use crate::{Error, FileHandle};
use holdfast_erasure::CodeMode;
use holdfast_proto::classes::Target;
use holdfast_proto::meta::Code;
use holdfast_proto::storage::{Layout, Storage};

impl Core {
    /// Only the table's settings count. Until it has them, it serves clients that cannot decode chunks.
    pub(crate) fn learn_storage(&mut self, storage: Storage) {
        let is_encrypted = self.storage.is_encrypted || storage.is_encrypted;
        if storage.is_valid() && storage.version >= self.storage.version {
            self.storage = storage;
        }
        self.storage.is_encrypted = is_encrypted;
    }

    /// The target of a write that is admitted now.
    pub(super) fn target_of(&self, handle: FileHandle) -> Result<Target, Error> {
        if self.storage.is_encrypted && !self.settings.encrypts {
            let detail = "the volume is encrypted, and this mount has no key".to_owned();
            return Err(Error::Refused { code: Code::NotPermitted, detail });
        }
        Ok(self.writable_target(self.files.of_handle(handle).ok_or(Error::BadHandle)?.flags()))
    }

    /// The layouts for an attempt at a chunk: the one that has its reservation, and then the one that its class uses now.
    pub(super) fn layouts_of(&self, id: WriteId) -> Vec<u32> {
        let Some(write) = self.writes.get(id) else { return Vec::new() };
        let mut layouts = vec![write.layout, self.writable_target(write.flags).layout];
        layouts.dedup();
        layouts
    }

    fn writable_target(&self, flags: u32) -> Target {
        let target = self.storage.target(flags, 0);
        let has_groups = !self.members.open_groups(target.layout).is_empty();
        let substitute = if has_groups { None } else { self.substitute(target.layout) };
        Target { layout: substitute.unwrap_or(target.layout), ..target }
    }

    /// The most similar layout that has open groups.
    fn substitute(&self, layout: u32) -> Option<u32> {
        let wanted = self.storage.layout(layout)?;
        let similarity = |(number, other): &(u32, &Layout)| {
            let keeps_zones = wanted.zones_count == 0 || other.zones_count > 0;
            (keeps_zones, other.label == wanted.label, other.parity_shards.min(wanted.parity_shards), *number)
        };
        let open = (0..).zip(&self.storage.layouts).filter(|(number, _)| !self.members.open_groups(*number).is_empty());
        open.max_by_key(similarity).map(|(number, _)| number)
    }

    pub(super) fn mode_of(&self, layout: u32) -> CodeMode {
        self.storage.layout(layout).and_then(holdfast_chunk::mode).unwrap_or(self.settings.code)
    }
}
