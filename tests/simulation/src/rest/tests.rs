//! Each check of the recovery fails if a fault stays.

use holdfast_common::NodeId;

use super::*;
use crate::disk::{FIRST_LOG, log_directories};
use crate::machines::{DATANODES, METANODES, VOLMGR};
use crate::run::{Options, work};
use crate::sabotage::Sabotage;
use crate::scenario::Scenario;

fn stopped(features: &[Feature], sabotage: Sabotage) -> World {
    let scenario = Scenario::of(&[features, &[Feature::NoFaults]].concat());
    let mut world = work(1, Options { scenario, sabotage, shown: false });
    stop(&mut world);
    heal(&mut world);
    world
}

fn cleared() -> World {
    let mut world = stopped(&[Feature::Files], Sabotage::None);
    clear(&mut world);
    return_space(&mut world);
    world
}

fn cut_off(world: &mut World, node: NodeId, others: impl IntoIterator<Item = NodeId>) {
    let pairs: Vec<_> = others.into_iter().flat_map(|other| [(node, other), (other, node)]).collect();
    world.network.cut.add(&pairs);
}

fn leave_file(directory: &dyn holdfast_storage::Directory, name: &str) {
    directory.replace(name, &vec![1; 2 << 20]).unwrap();
}

#[test]
#[should_panic(expected = "every replica catches up: volume manager")]
fn a_volume_manager_that_stays_behind_fails_the_run() {
    let mut world = work(1, Options { scenario: Scenario::of(&[Feature::Volmgrs]), ..Options::default() });
    let leader = |world: &World| {
        world
            .volmgrs()
            .into_iter()
            .filter_map(|node| world.role(node))
            .find(|it| it.leads_cluster())
            .map(|it| it.wanted_volmgrs())
    };
    wait(&mut world, "three vote", HEAL_NS_MAX, |world| leader(world).is_some_and(|wanted| wanted.len() == 3));
    stop(&mut world);
    heal(&mut world);
    let others = world.volmgrs();
    cut_off(&mut world, VOLMGR, others);
    // Its next start is an entry of their log.
    world.kill(DATANODES[0]);
    world.run_until(world.now + 20 * SECOND, |_| false);
    heal(&mut world);
}

#[test]
#[should_panic(expected = "entries of table")]
fn a_replica_of_a_table_that_misses_the_removals_fails_the_run() {
    let mut world = stopped(&[Feature::Files], Sabotage::None);
    let follower = world.metanodes().find(|node| !world.leads(*node)).unwrap();
    cut_off(&mut world, follower, METANODES);
    clear(&mut world);
}

#[test]
#[should_panic(expected = "every disk is scrubbed")]
fn a_scrub_that_completes_no_pass_fails_the_run() {
    let mut world = stopped(&[Feature::Files], Sabotage::Datanode(holdfast_datanode::Sabotage::NothingScrubbed));
    let passes = recovery::scrub_passes(&world);
    complete_duties(&mut world, passes);
}

#[test]
#[should_panic(expected = "every duty succeeds")]
fn a_duty_that_keeps_failing_fails_the_run() {
    let mut world = stopped(&[Feature::Files], Sabotage::None);
    cut_off(&mut world, DATANODES[0], METANODES);
    wait(&mut world, "a duty fails", HEAL_NS_MAX, |world| recovery::unfinished_duty(world).is_some());
    complete_duties(&mut world, recovery::Passes::new());
}

#[test]
#[should_panic(expected = "would not start again")]
fn a_damaged_log_fails_the_run() {
    let mut world = stopped(&[Feature::Files], Sabotage::None);
    let disk = &world.machines[&METANODES[0]].disk;
    let [log, _] = log_directories(disk, FIRST_LOG).unwrap();
    let segments = log.list().unwrap().into_iter().filter(|name| name.ends_with(".log"));
    segments.for_each(|name| disk.flip(&format!("log-{FIRST_LOG}/{name}"), 9));
    complete_duties(&mut world, recovery::Passes::new());
}

#[test]
#[should_panic(expected = "space returns on data disks")]
fn a_file_that_stays_on_a_data_disk_fails_the_run() {
    let mut world = cleared();
    leave_file(&*world.machines[&DATANODES[0]].disk.root(), "leaked");
    return_space(&mut world);
}

#[test]
#[should_panic(expected = "space returns on metadata disks")]
fn a_checkpoint_of_a_deleted_table_fails_the_run() {
    let mut world = cleared();
    let [_, checkpoints] = log_directories(&world.machines[&METANODES[0]].disk, FIRST_LOG).unwrap();
    leave_file(&*checkpoints, "00000000000000ff-0000000000000001.snap");
    return_space(&mut world);
}
