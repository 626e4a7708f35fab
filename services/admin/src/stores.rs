//! Object stores (decision 41): the data that volumes have there.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_proto::control::{Cluster, Volume, VolumeState};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Usage;
use holdfast_proto::store::{Keeping, Loss, Status};
use holdfast_proto::stores::{object_key, server};

use crate::client::Admin;
use crate::disk::{Listing, RemoteDisk};
use crate::error::Result;
use crate::table::Table;

/// Time without progress after which a command asks whether waiting can help.
const STALL: Duration = Duration::from_secs(20);
/// The beginnings of a leader's reasons for holding an upload back.
const OF_UPLOADS: [&str; 2] = ["it waits for more data", "the store is unreachable"];

/// The numbers of a volume's layouts in a store, also of those that no class has any more.
pub fn layouts_in(volume: &Volume, store: u64) -> impl Iterator<Item = u32> {
    let layouts = volume.storage.iter().flat_map(|it| (0..).zip(&it.layouts));
    layouts.filter(move |(_, layout)| layout.store == store).map(|(number, _)| number)
}

/// The stores in which a volume has block groups, whether they are defined or not.
pub(crate) fn stores_of(volume: &Volume) -> BTreeSet<u64> {
    let layouts = volume.storage.iter().flat_map(|it| it.layouts.iter().zip(&volume.layouts));
    layouts.filter(|(layout, status)| !layout.is_local() && status.groups_count > 0).map(|it| it.0.store).collect()
}

/// The state of a store, as commands and the console name it.
pub fn state_of(status: &Status, volumes: &[Volume]) -> &'static str {
    match (status.servers.is_empty(), status.failing.is_empty()) {
        _ if status.store.is_none() => "lost",
        (false, _) if status.is_read_only => "read-only",
        (false, true) if error_of(status, volumes).is_none() => "online",
        (false, _) => "degraded",
        (true, false) => "unreachable",
        (true, true) => "unchecked",
    }
}

/// The gravest fault of a store.
pub fn error_of(status: &Status, volumes: &[Volume]) -> Option<String> {
    let loss = match unreadable_count(status, volumes) {
        0 => String::new(),
        count => format!("{} cannot be read; see 'holdfast status'", crate::text::counted(count, "object")),
    };
    let reads = if status.read_error.is_empty() { String::new() } else { format!("reads fail: {}", status.read_error) };
    [status.error.clone(), reads, loss, status.refusal.clone()].into_iter().find(|it| !it.is_empty())
}

/// The way in which a store's bucket keeps deleted objects, if it does.
pub fn note_of(status: &Status) -> Option<&'static str> {
    match status.keeping() {
        Keeping::Nothing => None,
        Keeping::Versions => Some("the bucket is versioned, so deleted data uses space until its old versions expire"),
        Keeping::Retention => Some("the bucket has a default retention, so deleted data uses space until that ends"),
    }
}

/// The objects of a store that are known to be missing, damaged or archived.
pub fn unreadable_count(status: &Status, volumes: &[Volume]) -> u64 {
    let active = volumes.iter().filter(|it| it.state() == VolumeState::Active);
    let is_there = |loss: &&Loss| status.store.as_ref().is_some_and(|store| store.id == loss.store);
    active
        .flat_map(|it| &it.losses)
        .filter(is_there)
        .map(|it| it.missing_count + it.damaged_count + it.archived_count)
        .sum()
}

/// The objects that volumes have in a store, and their bytes.
pub fn usage_of(volumes: &[Volume], store: u64) -> (u64, u64) {
    let of_volume = |volume: &Volume| {
        let is_there = |usage: &&Usage| layouts_in(volume, store).any(|layout| layout == usage.layout);
        Vec::from_iter(volume.usage.iter().filter(is_there).copied())
    };
    volumes.iter().flat_map(of_volume).fold((0, 0), |sum, it| (sum.0 + it.chunks_count, sum.1 + it.stored_bytes))
}

/// The reason why a volume's data cannot leave its stores, worded to complete "waiting for ...".
/// `deletes`: the caller waits for the deletion of objects, and not for their data.
pub fn obstacle(cluster: &Cluster, volume: &Volume, deletes: bool) -> Option<String> {
    let of_store = |id: u64| {
        let Some(it) = cluster.stores.iter().find(|it| it.store.as_ref().is_some_and(|store| store.id == id)) else {
            return (!cluster.nodes.is_empty())
                .then(|| "a store that is disabled since a restore; see 'holdfast status'".to_owned());
        };
        // Idle datanodes take a minute to notice an outage.
        let has_failed = !it.error.is_empty() && volume.conversion.as_ref().is_some_and(|it| !it.held_back.is_empty());
        let error = match it.servers.is_empty() || has_failed {
            true => it.error.as_str(),
            false if !deletes => it.read_error.as_str(),
            false if it.is_read_only => "it is read-only; see 'holdfast status'",
            false => it.refusal.as_str(),
        };
        (!error.is_empty()).then(|| format!("store '{}': {error}", it.name))
    };
    let layouts = volume.storage.iter().flat_map(|it| &it.layouts).filter(|it| deletes && !it.is_local());
    let mut stores =
        stores_of(volume).into_iter().chain(layouts.map(|it| it.store).filter(|id| is_defined(cluster, *id)));
    let held_back = volume.conversion.as_ref().map(|it| &it.held_back);
    let held_back = held_back.filter(|it| !it.is_empty() && !OF_UPLOADS.iter().any(|other| it.starts_with(other)));
    let is_deleted = volume.state() == VolumeState::Deleting;
    stores
        .find_map(of_store)
        .or_else(|| is_deleted.then(|| format!("the deletion of volume '{}'", volume.name)))
        .or_else(|| Some(format!("volume '{}': {}", volume.name, held_back?)))
}

pub(crate) fn is_defined(cluster: &Cluster, store: u64) -> bool {
    cluster.stores.iter().filter_map(|it| it.store.as_ref()).any(|it| it.id == store)
}

/// Tells a command that waits for data when it has stalled.
pub struct Stall {
    left: u64,
    since: Instant,
}

impl Default for Stall {
    fn default() -> Self {
        Self { left: u64::MAX, since: Instant::now() }
    }
}

impl Stall {
    /// True each time that the amount which is left has long stayed the same.
    pub fn observe(&mut self, left: u64) -> bool {
        let has_stalled = left == self.left && self.since.elapsed() >= STALL;
        if has_stalled || left != self.left {
            *self = Self { left, since: Instant::now() };
        }
        has_stalled
    }
}

/// The URL of a chunk, if `disk` is a store.
pub(crate) fn object_url(cluster: &Cluster, disk: u64, volume: &Volume, chunk: &ChunkRecord) -> Option<String> {
    let store = cluster.stores.iter().filter_map(|it| it.store.as_ref()).find(|it| it.id == disk)?;
    Some(format!("{}/{}", store.url, object_key(volume.volume, chunk.chunk, chunk.nonce)))
}

/// The address of a datanode, or of one that serves a store.
pub(crate) fn address_of(cluster: &Cluster, node: u64, volume: u64) -> Option<SocketAddr> {
    let store = cluster.stores.iter().find(|it| it.store.as_ref().is_some_and(|store| store.id == node));
    let node = store.and_then(|it| server(&it.servers, volume)).map_or(node, |server| server.0);
    cluster.nodes.iter().find(|it| it.node == node)?.address.parse().ok()
}

/// Whether a store lists no object of a volume. `None` if it cannot be asked.
pub async fn is_empty(admin: &Admin, volume: &Volume, store: u64) -> Result<Option<bool>> {
    let (client, address) =
        (Table::of(admin, volume)?.client, address_of(&admin.cluster().await?, store, volume.volume));
    let mut listing = Listing::new(RemoteDisk { client, address, volume: volume.volume, disk: store }, 2);
    Ok(listing.fetch(0).await.map(|()| listing.drain(u64::MAX).next().is_none()))
}
