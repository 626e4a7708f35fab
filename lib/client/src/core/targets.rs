//! Chooses the layout and the compression of written data (decision 50). The table accepts any, and its leader corrects them later.

use super::Core;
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
        let target = self.storage.target(self.files.of_handle(handle).ok_or(Error::BadHandle)?.flags(), 0);
        let has_groups = !self.members.open_groups(target.layout).is_empty();
        let substitute = if has_groups { None } else { self.substitute(target.layout) };
        Ok(Target { layout: substitute.unwrap_or(target.layout), ..target })
    }

    /// Another layout for a chunk that finds no stripe, unless its own is worth waiting for.
    pub(super) fn fallback(&self, layout: u32) -> Option<u32> {
        let is_awaited = self.is_current(layout) && !self.members.open_groups(layout).is_empty();
        if is_awaited { None } else { self.substitute(layout) }
    }

    /// The most similar other layout that has open groups.
    fn substitute(&self, layout: u32) -> Option<u32> {
        let wanted = self.storage.layout(layout).cloned().unwrap_or_default();
        let is_open = |number: u32| number != layout && !self.members.open_groups(number).is_empty();
        let similarity = |(number, other): &(u32, &Layout)| {
            let is_successor = !self.is_current(layout) && self.is_current(*number);
            (is_successor, other.label == wanted.label, other.parity_shards.min(wanted.parity_shards), *number)
        };
        let others = (0..).zip(&self.storage.layouts).filter(|(number, _)| is_open(*number));
        others.max_by_key(similarity).map(|(number, _)| number)
    }

    fn is_current(&self, layout: u32) -> bool {
        self.storage.live_classes().any(|(_, class)| class.layout == layout)
    }

    pub(super) fn mode_of(&self, layout: u32) -> CodeMode {
        self.storage.layout(layout).and_then(holdfast_chunk::mode).unwrap_or(self.settings.code)
    }
}
