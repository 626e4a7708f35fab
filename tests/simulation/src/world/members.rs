//! Machines by their parts, as far as a run has them.

use holdfast_common::NodeId;

use super::World;
use crate::machines::{DATANODES, METANODES, NEWCOMER, SPARE, VOLMGRS};

impl World {
    /// The metanodes that there are in this run.
    pub(crate) fn metanodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        METANODES.into_iter().chain(self.machines.contains_key(&SPARE).then_some(SPARE))
    }

    /// The datanodes that there are by now.
    pub(crate) fn datanodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        DATANODES.into_iter().chain(self.machines.contains_key(&NEWCOMER).then_some(NEWCOMER))
    }

    /// The volume managers that there are in this run.
    pub(crate) fn volmgrs(&self) -> Vec<NodeId> {
        VOLMGRS.into_iter().filter(|node| self.machines.contains_key(node)).collect()
    }

    /// The metanode that leads the volume's table, as it believes.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.metanodes().find(|node| self.leads(*node))
    }
}
