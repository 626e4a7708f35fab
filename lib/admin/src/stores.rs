//! Object stores (decision 41): the data that volumes have there.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdfast_proto::control::{Cluster, Volume, VolumeState};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Usage;
use holdfast_proto::store::Status;
use holdfast_proto::stores::{object_key, server};

use crate::client::Admin;
use crate::disk::{Listing, RemoteDisk};
use crate::error::Result;
use crate::table::Table;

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
pub fn state_of(status: &Status) -> &'static str {
    match (status.servers.is_empty(), status.failing.is_empty()) {
        _ if status.store.is_none() => "lost",
        (false, _) if status.is_read_only => "read-only",
        (false, true) if status.refusal.is_empty() => "online",
        (false, _) => "degraded",
        (true, false) => "unreachable",
        (true, true) => "unchecked",
    }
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
pub fn obstacle(cluster: &Cluster, volume: &Volume) -> Option<String> {
    let is_used = |it: &&Status| it.store.as_ref().is_some_and(|store| layouts_in(volume, store.id).next().is_some());
    let of_store = cluster.stores.iter().filter(is_used).find_map(|it| {
        let error = match it.servers.is_empty() {
            true => it.error.as_str(),
            false if it.is_read_only => "it is read-only; see 'holdfast status'",
            false => it.refusal.as_str(),
        };
        (!error.is_empty()).then(|| format!("store '{}': {error}", it.name))
    });
    let held_back = volume.conversion.as_ref().map(|it| &it.held_back).filter(|it| !it.is_empty());
    let is_deleted = volume.state() == VolumeState::Deleting;
    of_store
        .or_else(|| is_deleted.then(|| format!("the deletion of volume '{}'", volume.name)))
        .or_else(|| Some(format!("volume '{}': {}", volume.name, held_back?)))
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
