//! Shards of a disk that are known to be damaged: listed as such, so that their table has them replaced (D10), and replaced by the put of a
//! rebuilt one. The scrubber writes them down: a restart must not make a chunk look whole that is in danger.

use std::collections::BTreeMap;

use holdfast_common::{ChunkId, DiskId};

use bytes::BufMut as _;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};
use holdfast_storage::Directory;
use parking_lot::Mutex;

use super::fields::Fields as _;
use super::index::{Entry, Index};
use super::types::{ChunkKey, ShardKey, VolumeKey};

/// Name of the file with the damaged shards.
pub(super) const DAMAGE_FILE: &str = "damage";
const DAMAGE_MAGIC: [u8; 4] = *b"HFd1";
/// Most shards that it names; the others are found again by a read or a scrub.
const NOTED_MAX: usize = 4096;
/// Most damaged chunks that a page of a list names.
const LISTED_MAX: usize = 1024;

#[derive(Debug, Default)]
struct Found {
    /// Versions of the damaged records: what stands there since is another.
    versions: BTreeMap<ShardKey, u64>,
    count: u32,
    /// Something was found, or cleared, that is not written down.
    is_unwritten: bool,
}

/// Damage that was found on a disk since its start.
#[derive(Debug, Default)]
pub(crate) struct Damage(Mutex<Found>);

impl super::Reader {
    /// The chunks of a volume with damaged shards; `None` if there are too many.
    pub(crate) fn damaged_chunks(&self, volume: VolumeKey) -> Option<Vec<u64>> {
        let found = self.shared.damage.0.lock();
        let first = ShardKey { chunk: ChunkKey { volume, chunk: ChunkId(0) }, shard: 0 };
        let own = found.versions.range(first..).map(|(key, _)| key.chunk).take_while(|it| it.volume == volume);
        Some(Vec::from_iter(own.map(|it| it.chunk.0).take(LISTED_MAX + 1))).filter(|all| all.len() <= LISTED_MAX)
    }
}

impl Damage {
    pub(super) fn note(&self, key: &ShardKey, version: u64) {
        let mut found = self.0.lock();
        if found.versions.insert(*key, version) != Some(version) {
            (found.count, found.is_unwritten) = (found.count.saturating_add(1), true);
        }
    }

    pub(super) fn has(&self, key: &ShardKey, entry: &Entry) -> bool {
        self.0.lock().versions.get(key) == Some(&entry.version)
    }

    /// All of a shard was read, and is whole: the error has passed.
    pub(super) fn clear(&self, key: &ShardKey) {
        let mut found = self.0.lock();
        found.is_unwritten |= found.versions.remove(key).is_some();
    }

    /// Contents of [`DAMAGE_FILE`], if they have changed since the last call.
    pub(super) fn take_unwritten(&self) -> Option<Vec<u8>> {
        let mut found = self.0.lock();
        std::mem::take(&mut found.is_unwritten).then_some(())?;
        let mut out = DAMAGE_MAGIC.to_vec();
        for (ShardKey { chunk, shard }, version) in found.versions.iter().take(NOTED_MAX) {
            let fields = [chunk.volume.volume.0, chunk.volume.incarnation.0, chunk.chunk.0, (*shard).into(), *version];
            fields.into_iter().for_each(|field| out.put_u64_le(field));
        }
        append_crc32c(&mut out);
        Some(out)
    }

    /// Damage that a former start has written down, of the shards that are still the same.
    pub(super) fn of(directory: &dyn Directory, disk: DiskId, index: &Index) -> Self {
        let damage = Self::default();
        if directory.read(DAMAGE_FILE).is_ok_and(|bytes| damage.recall(&bytes, index).is_none()) {
            tracing::warn!(disk = disk.0, file = DAMAGE_FILE, "skipping a damaged file");
        }
        damage
    }

    /// `None` if the file is damaged.
    fn recall(&self, bytes: &[u8], index: &Index) -> Option<()> {
        let mut fields = strip_crc32c(bytes)?.strip_prefix(&DAMAGE_MAGIC)?;
        while !fields.is_empty() {
            let chunk = fields.chunk()?;
            let (key, version) = (ShardKey { chunk, shard: u8::try_from(fields.u64()?).ok()? }, fields.u64()?);
            if index.get(&key).is_some_and(|entry| entry.version == version) {
                self.note(&key, version);
            }
        }
        Some(())
    }

    /// Forgets the shards that were deleted or replaced. How many are left, and how often damage was found.
    pub(super) fn count(&self, index: &Index) -> (u64, u32) {
        let mut found = self.0.lock();
        found.versions.retain(|key, version| index.get(key).is_some_and(|entry| entry.version == *version));
        (found.versions.len() as u64, found.count)
    }
}
