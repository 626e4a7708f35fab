//! Storage classes and compression, as volume managers, tables and clients interpret them (decision 17).

use holdfast_common::InodeFlags;
use holdfast_common::limits::{SHARDS_MAX, least_parity};

use crate::control::{CreateVolumeRequest, FailureDomain};
use crate::meta::ChunkRecord;
use crate::storage::{Class, Compression, Layout, Storage};

/// The protocol level of nodes and clients that a volume with [`Storage`] requires.
pub const STORAGE_PROTOCOL_LEVEL: u32 = 4;
/// The feature level of tables that know [`Storage`].
pub const STORAGE_LEVEL: u32 = 18;
/// The name of class 0, which files have by default.
pub const STANDARD: &str = "standard";
/// The data and parity shards that a new volume gets by default: the first that survives a host, or else the first. The last fits any three hosts.
pub const DEFAULT_CODES: [(u32, u32); 3] = [(4, 2), (3, 2), (2, 1)];
/// Most classes of a volume: an inode has four bits for the number.
pub const CLASSES_MAX: usize = 16;
/// Most different layouts in the life of a volume.
pub const LAYOUTS_MAX: usize = 64;
/// Most inodes of one `SetStorage`.
pub const SET_STORAGE_INODES_MAX: usize = 1024;

const CLASS_SHIFT: u32 = InodeFlags::CLASS.bits().trailing_zeros();
const COMPRESSION_SHIFT: u32 = InodeFlags::COMPRESSION.bits().trailing_zeros();

/// The storage settings of an inode, which are kept in its flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Preference {
    /// The number of the class that it is written to.
    pub class: u32,
    /// `Inherit` follows the volume.
    pub compression: Compression,
}

impl Preference {
    /// Reads it from `Attr::flags`.
    #[must_use]
    pub fn of(flags: u32) -> Self {
        let compression = ((flags & InodeFlags::COMPRESSION.bits()) >> COMPRESSION_SHIFT).cast_signed();
        Self {
            class: (flags & InodeFlags::CLASS.bits()) >> CLASS_SHIFT,
            compression: Compression::try_from(compression).unwrap_or_default(),
        }
    }

    /// The bits of [`InodeFlags::STORAGE`].
    #[must_use]
    pub fn flags(self) -> InodeFlags {
        InodeFlags::from_bits_retain(self.class << CLASS_SHIFT) & InodeFlags::CLASS
            | InodeFlags::from_bits_retain((self.compression as u32) << COMPRESSION_SHIFT)
    }
}

/// The form in which data should be stored. A chunk holds data of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The number of a layout.
    pub layout: u32,
    /// Never `Inherit`.
    pub compression: Compression,
}

impl Default for Target {
    fn default() -> Self {
        Self { layout: 0, compression: Compression::None }
    }
}

impl Storage {
    /// The settings of a volume that has none. Their version is 0.
    #[must_use]
    pub fn plain(data_shards: u32, parity_shards: u32) -> Self {
        Self {
            layouts: vec![Layout { data_shards, parity_shards, ..Layout::default() }],
            classes: vec![Class { name: STANDARD.to_owned(), ..Class::default() }],
            ..Self::default()
        }
    }

    /// A layout by number.
    #[must_use]
    pub fn layout(&self, number: u32) -> Option<&Layout> {
        self.layouts.get(number as usize)
    }

    /// A class by number, unless it was removed.
    #[must_use]
    pub fn class(&self, number: u32) -> Option<&Class> {
        self.classes.get(number as usize).filter(|class| !class.name.is_empty())
    }

    /// The classes with their numbers, except removed ones.
    pub fn live_classes(&self) -> impl Iterator<Item = (u32, &Class)> {
        (0..).zip(&self.classes).filter(|(_, class)| !class.name.is_empty())
    }

    /// The number of a class. Case is ignored, because S3 writes these names in capitals.
    #[must_use]
    pub fn class_named(&self, name: &str) -> Option<u32> {
        self.live_classes().find(|(_, class)| class.name.eq_ignore_ascii_case(name)).map(|(number, _)| number)
    }

    /// The layouts that some class uses, with their numbers.
    pub fn current_layouts(&self) -> impl Iterator<Item = (u32, &Layout)> {
        (0..).zip(&self.layouts).filter(|(number, _)| self.live_classes().any(|(_, class)| class.layout == *number))
    }

    /// The class of data that was written to `class`, and has not been used for `idle_s`.
    #[must_use]
    pub fn class_after(&self, class: u32, idle_s: u64) -> u32 {
        let next = |number: &u32| Some(self.class(*number)?.transition.filter(|it| it.after_s <= idle_s)?.class);
        let first = self.class(class).map_or(0, |_| class);
        std::iter::successors(Some(first), next).take(CLASSES_MAX).last().unwrap_or(0)
    }

    /// The target of new data. That of a class in a store is written to the disks of "standard", and uploaded later.
    #[must_use]
    pub fn write_target(&self, flags: u32) -> Target {
        let target = self.target(flags, 0);
        let local = self.store_of(target.layout).and(self.class(0)).map(|standard| standard.layout);
        Target { layout: local.unwrap_or(target.layout), ..target }
    }

    /// The target of a file with these `Attr::flags` that has not been used for `idle_s`.
    #[must_use]
    pub fn target(&self, flags: u32, idle_s: u64) -> Target {
        let preference = Preference::of(flags);
        Target {
            layout: self.class(self.class_after(preference.class, idle_s)).map_or(0, |class| class.layout),
            compression: preference.compression.or(self.compression()).or(Compression::None),
        }
    }

    /// Whether it is within the limits, and all that it refers to exists.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_sound = |(number, class): (u32, &Class)| {
            let last = self.class(self.class_after(number, u64::MAX));
            self.layout(class.layout).is_some() && last.is_some_and(|last| last.transition.is_none())
        };
        self.layouts.len() <= LAYOUTS_MAX
            && self.classes.len() <= CLASSES_MAX
            && self.class(0).is_some_and(|standard| self.store_of(standard.layout).is_none())
            && self.layouts.iter().all(Layout::is_valid)
            && self.live_classes().all(is_sound)
    }
}

impl Layout {
    /// The number of slots in a block group.
    #[must_use]
    pub fn width(&self) -> u32 {
        self.data_shards.saturating_add(self.parity_shards)
    }

    /// Whether the code exists and, over zones, divides evenly and survives the loss of one.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        if !self.is_local() {
            return crate::stores::is_store(self.store) && *self == Self::of_store(self.store, &self.label);
        }
        let fits_zones = match self.zones_count {
            0 => true,
            zones @ (2 | 3) => self.width().is_multiple_of(zones) && self.width() / zones <= self.parity_shards,
            _ => false,
        };
        self.data_shards > 0 && self.parity_shards > 0 && self.width() as usize <= SHARDS_MAX && fits_zones
    }

    /// See [`least_parity`].
    #[must_use]
    pub fn least_parity(&self) -> u32 {
        least_parity(self.width(), self.parity_shards, self.zones_count)
    }
}

impl CreateVolumeRequest {
    /// A request with these data and parity shards. Without them, the volume manager chooses among [`DEFAULT_CODES`].
    #[must_use]
    pub fn with_code(code: Option<(u32, u32)>) -> Self {
        let (data_shards, parity_shards) = code.unwrap_or(DEFAULT_CODES[0]);
        Self { data_shards, parity_shards, is_code_default: code.is_none(), ..Self::default() }
    }
}

impl FailureDomain {
    /// The name in commands and messages.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().to_lowercase()
    }
}

impl Compression {
    /// Replaces `Inherit`.
    #[must_use]
    pub fn or(self, inherited: Self) -> Self {
        if self == Self::Inherit { inherited } else { self }
    }
}

impl ChunkRecord {
    /// The length of the data that extents refer to. `length_bytes` is that after encoding.
    #[must_use]
    pub fn plain_bytes(&self) -> u32 {
        self.encoding.as_ref().map_or(self.length_bytes, |encoding| encoding.plain_bytes)
    }

    /// The compression that it was written with; never `Inherit`.
    #[must_use]
    pub fn compression(&self) -> Compression {
        self.encoding.as_ref().map(|encoding| encoding.compression()).unwrap_or_default().or(Compression::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Transition;

    fn tiers() -> Storage {
        let class = |name: &str, layout, next: Option<(u32, u64)>| Class {
            recalls_on_read: false,
            name: name.to_owned(),
            layout,
            transition: next.map(|(class, after_s)| Transition { class, after_s }),
        };
        Storage {
            layouts: [1, 4, 8].map(|k| Layout { data_shards: k, parity_shards: 2, ..Layout::default() }).into(),
            classes: vec![
                class(STANDARD, 0, Some((1, 10))),
                class("warm", 1, Some((3, 100))),
                class("", 2, None),
                class("cold", 2, None),
            ],
            ..Storage::default()
        }
    }

    #[test]
    fn idle_data_follows_transitions_and_a_removed_class_counts_as_standard() {
        let layouts = |class| {
            let flags = Preference { class, ..Preference::default() }.flags().bits();
            [0, 9, 10, 99, 100].map(|idle_s| tiers().target(flags, idle_s).layout)
        };
        assert_eq!([0, 2, 15].map(layouts), [[0, 0, 1, 1, 2]; 3]);
        assert_eq!([1, 3].map(layouts), [[1, 1, 1, 1, 2], [2; 5]]);
    }

    #[test]
    fn a_transition_must_end_in_a_class_that_exists() {
        assert!(tiers().is_valid());
        for class in 0..5 {
            let mut storage = tiers();
            storage.classes[3].transition = Some(Transition { class, after_s: 1 });
            assert!(!storage.is_valid(), "{class}");
        }
    }
}
