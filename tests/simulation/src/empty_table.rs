//! The table with which the replicas and the model of a run begin.

use holdfast_common::InodeId;
use holdfast_consensus::StateMachine as _;
use holdfast_metanode::TableMachine;
use holdfast_table::{Sabotage, Table};

use crate::scenario::{Feature, Scenario};

/// The numbers of live inodes end at 2^44. No run uses or reserves as many as are left.
const HIGH_INODE: InodeId = InodeId((1 << 44) - (1 << 24));

/// The table of the volume that clients work on, before its first entry.
pub(crate) fn empty_table(features: Scenario, sabotage: Sabotage) -> TableMachine {
    let mut machine = TableMachine::sabotaged(sabotage);
    if features.has(Feature::Edges) {
        let mut checkpoint = Vec::new();
        let mut table = Table::new();
        table.skip_inodes(HIGH_INODE);
        table.save(&mut checkpoint).expect("memory can be written");
        machine.restore(&mut &checkpoint[..]).expect("it was just saved");
    }
    machine
}
