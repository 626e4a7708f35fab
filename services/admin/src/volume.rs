//! Views of the volume manager's description of a volume. Pure.

use holdfast_proto::control::{ChunkCount, FailureDomain, Volume, VolumeState};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::{Compression, Storage};
use holdfast_proto::volume::{AccountKind, Quota, QuotaUse};

/// `counted_below` of a quota whose usage is complete.
pub const COUNTED: u64 = u64::MAX;

/// Whether the metadata table has a leader, as far as the volume manager knows.
pub fn is_served(volume: &Volume) -> bool {
    volume.state() == VolumeState::Active && volume.leader_node != 0
}

pub(crate) fn is_leaderless(volume: &Volume) -> bool {
    volume.state() == VolumeState::Active && volume.leader_node == 0
}

/// Whether this metanode has a replica of the metadata table.
pub fn has_replica_on(volume: &Volume, node: u64) -> bool {
    volume.metanodes.iter().any(|replica| replica.node == node)
}

/// Completes "its data ..." for a lost disk. While block groups are unreadable, its shards may be needed to recover them.
#[must_use]
pub fn rebuild_prospect(volumes: &[Volume]) -> &'static str {
    match volumes.iter().any(|volume| volume.unreadable_groups > 0) {
        true => "will be rebuilt only where it is still readable, so do not erase it",
        false => "will be rebuilt on other disks",
    }
}

/// The state, as released in JSON.
pub fn state_name(volume: &Volume) -> &'static str {
    match VolumeState::try_from(volume.state) {
        Ok(VolumeState::Creating) if volume.incarnation > 1 => "restoring",
        Ok(VolumeState::Creating) => "creating",
        Ok(VolumeState::Active) => "active",
        Ok(VolumeState::Deleting) => "deleting",
        Err(_) => "unknown",
    }
}

/// The failure domain; `None` for a volume that predates failure domains.
pub fn domain_name(volume: &Volume) -> Option<String> {
    let domain = FailureDomain::try_from(volume.failure_domain).ok().filter(|it| *it != FailureDomain::Widest)?;
    Some(domain.name())
}

/// Shards that each of these chunks is missing.
pub fn missing_shards(count: &ChunkCount) -> u32 {
    count.wanted_shards.saturating_sub(count.present_shards)
}

/// The parity shards that each of these chunks was written with. A report of 0 stands for the volume's code.
pub fn parity_shards(volume: &Volume, count: &ChunkCount) -> u32 {
    if count.parity_shards == 0 && count.wanted_shards != 1 { volume.parity_shards } else { count.parity_shards }
}

/// Further shards that each of these chunks can lose; `None` if they are unreadable.
pub fn spare_shards(volume: &Volume, count: &ChunkCount) -> Option<u32> {
    parity_shards(volume, count).checked_sub(missing_shards(count))
}

/// Its classes and layouts; a volume without such settings has one of each.
pub fn storage_of(volume: &Volume) -> Storage {
    volume.storage.clone().unwrap_or_else(|| Storage::plain(volume.data_shards, volume.parity_shards))
}

/// As commands take and print it.
pub fn compression_name(compression: Compression) -> &'static str {
    match compression {
        Compression::Inherit | Compression::None => "none",
        Compression::Lz4 => "lz4",
        Compression::Zstd => "zstd",
    }
}

/// Bytes of all shards of a chunk.
pub fn stored_bytes(chunk: &ChunkRecord) -> u64 {
    chunk.slots.len() as u64 * u64::from(chunk.shard_length_bytes)
}

/// The state of a directory, user or group quota, as released in JSON.
pub fn quota_state(quota: &Quota) -> &'static str {
    match quota {
        it if it.counted_below != COUNTED => "counting",
        it if (1..=it.used_bytes).contains(&it.limit_bytes) || (1..=it.used_inodes).contains(&it.limit_inodes) => {
            "full"
        }
        _ => "ok",
    }
}

/// The quota of a whole volume. The trash gives way to writes, and so does not count.
#[must_use]
pub fn own_quota(volume: &Volume) -> Quota {
    let used_bytes = volume.used_bytes.saturating_sub(volume.trash_bytes);
    Quota { limit_bytes: volume.quota_bytes, used_bytes, ..Quota::default() }
}

/// Such as `user 1000`, or the path of a directory.
#[must_use]
pub fn account_name(QuotaUse { quota, path }: &QuotaUse) -> String {
    let account = quota.and_then(|it| it.account).unwrap_or_default();
    match account.kind() {
        AccountKind::Directory => format!("/{}", String::from_utf8_lossy(path).escape_debug()),
        _ => account.owner_name(),
    }
}
