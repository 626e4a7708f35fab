//! What datanodes do, as the table and everything before it allow.

use holdfast_common::proof::ShardName;
use holdfast_common::{DiskId, GroupId, NodeId};
use holdfast_datanode::{DataRequest, DataResponse, VolumeKey};
use holdfast_proto::data::{DeleteShardsRequest, Status};
use holdfast_table::Member;

use super::Truth;
use crate::machines::STRANGER_VOLUMES;

impl Truth {
    /// Whether a disk has every shard that the table places there.
    pub(crate) fn has_all(&self, (node, disk): Member) -> Result<(), String> {
        if holdfast_proto::stores::is_store(disk.0) {
            return self.store_has_all();
        }
        let volume = self.log.table().configuration().map(|c| (c.volume, c.incarnation));
        let Some((volume, incarnation)) = volume else { return Ok(()) };
        let volume = VolumeKey { volume, incarnation };
        match self.log.table().chunks().placed_on(disk).find(|name| !self.shards.has(node, volume, name)) {
            Some(name) => Err(format!("{node} has no shard {} of chunk {}", name.shard, name.chunk)),
            None => Ok(()),
        }
    }

    /// A disk was emptied: it may be taken away, and every live shard that was there is elsewhere.
    pub(crate) fn drained(&mut self, disk: DiskId) {
        let table = self.log.table();
        let Some(volume) = table.configuration().map(|c| VolumeKey { volume: c.volume, incarnation: c.incarnation })
        else {
            return;
        };
        for group in table.groups() {
            for (slot, at) in (0u8..).zip(&group.slots).filter(|(_, at)| at.disk == disk.0 || at.former_disk == disk.0)
            {
                // The entry that fills the slot may be on its way.
                let has = |name: &ShardName| at.disk == 0 && self.shards.has(NodeId(at.next_node), volume, name);
                let left = table.chunks().shards_of((GroupId(group.group), slot)).find(|name| !has(name));
                assert!(left.is_none(), "disk {disk} is called empty, and shard {left:?} is there alone");
            }
        }
        self.drained += 1;
        self.emptied.insert(disk);
    }

    /// A datanode is about to execute requests, each with whether it needs no proof or has a right one.
    pub(crate) fn executing(&mut self, node: NodeId, requests: &[(DataRequest, bool)]) {
        self.shards.begin(node, requests);
    }

    /// It has executed them. `available_bytes`: what is free now, for everybody; `None` if it died, and nobody hears of it.
    pub(crate) fn executed(
        &mut self,
        node: NodeId,
        requests: &[(DataRequest, bool)],
        responses: &[DataResponse],
        available_bytes: Option<u64>,
    ) {
        for (request, response) in requests.iter().zip(responses) {
            if let (Some(deletion), DataResponse::Delete(response)) = (ordered_deletion(request), response) {
                if response.status() == Status::Ok {
                    let judged = self.chunks.check_deletion(self.now, deletion, self.log.table());
                    judged.unwrap_or_else(|wrong| panic!("{wrong}"));
                }
                self.chunks.deleted(deletion, response);
            }
            if let (DataRequest::Put(put, _), DataResponse::Put(response)) = (&request.0, response)
                && response.status() == Status::NoSpace
                && put.header.as_ref().is_some_and(|header| header.volume < STRANGER_VOLUMES)
            {
                self.room.refused(node, &self.log.table().groups());
            }
        }
        if let Some(available_bytes) = available_bytes {
            let judged = self.shards.executed(node, requests, responses, available_bytes);
            judged.unwrap_or_else(|wrong| panic!("{node}: {wrong}"));
        }
    }

    /// A datanode has put shards that it rebuilt. `died`: while it did, so that they may be there or not.
    pub(crate) fn rebuilt(&mut self, node: NodeId, puts: &[(DataRequest, DataResponse)], died: bool) {
        let judged = self.shards.put_rebuilt(node, puts, died);
        judged.unwrap_or_else(|wrong| panic!("{node} rebuilds: {wrong}"));
    }
}

/// The deletion that a table ordered: nothing that a stranger asks for.
fn ordered_deletion((request, is_proven): &(DataRequest, bool)) -> Option<&DeleteShardsRequest> {
    match request {
        DataRequest::Delete(request) if *is_proven && request.volume < STRANGER_VOLUMES => Some(request),
        _ => None,
    }
}
