//! A datanode that joins while things go wrong. It gets its part of the data, and takes the place of a disk that is lost.

use holdfast_storage::SimulatedDisk;

use crate::datanode;
use crate::machines::NEWCOMER;
use crate::plan::Later;
use crate::scenario::Feature;
use crate::world::World;

/// Plans it, in runs that demand it.
pub(super) fn begin(world: &mut World) {
    if world.truth.lock().demands.joins {
        let is_scripted = world.plan.features.has(Feature::TwoOpenSlots);
        let delay = if is_scripted { 0 } else { world.random.below(world.plan.faults_ns) };
        world.later(delay, Later::Join);
    }
}

pub(super) fn join(world: &mut World) {
    let disk = SimulatedDisk::new(world.random.bits());
    datanode::format(&disk).expect("a new disk");
    disk.set_faults(world.plan.disk_faults(NEWCOMER));
    world.add(NEWCOMER, disk);
}
