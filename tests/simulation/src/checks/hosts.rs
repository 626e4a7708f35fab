//! Each host of a healed cluster may fail.

use holdfast_common::{ChunkId, NodeId};

use crate::machines::{NEWCOMER, TWIN};
use crate::world::World;

/// Takes away each host in turn, and names a chunk that could then not be read from the whole shards of the others.
pub(crate) fn indispensable_host(world: &World) -> Option<String> {
    let truth = world.truth.lock();
    // A drain may leave too few hosts.
    if truth.demands.twins && truth.demands.drains {
        return None;
    }
    let table = truth.log.table();
    let host_of = |node: NodeId| if truth.demands.twins && node == NEWCOMER { TWIN } else { node };
    let page_after = |chunk: u64| Some(table.chunks().live_chunks(ChunkId(chunk), usize::MAX).0);
    let pages = std::iter::successors(page_after(0), |page| page_after(page.last()?.chunk));
    pages.flatten().find_map(|chunk| {
        let group = table.group(chunk.group.into())?;
        table.storage().current_layouts().find(|(number, layout)| *number == group.layout && layout.is_local())?;
        let nodes = chunk.slots.iter().map(|slot| NodeId(group.slots[usize::from(*slot)].node));
        let left_count = |down: NodeId| nodes.clone().filter(|node| node.0 != 0 && host_of(*node) != down).count();
        let down = world.datanodes().find(|down| left_count(*down) < chunk.data_shards as usize)?;
        Some(format!("chunk {} is unreadable without the host of {down}", chunk.chunk))
    })
}
