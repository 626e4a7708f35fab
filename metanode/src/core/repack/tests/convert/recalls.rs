//! Files that a recall has left in its interim class.

use super::*;
use crate::core::reporting;
use holdfast_proto::stores::interim_class;

const INTERIM: u32 = 4;

/// A file of 8 MiB whose recall has brought its data back.
fn recalled() -> World {
    let mut world = World::with_stripes(2);
    world.change(|storage| storage.classes.push(Class { name: interim_class(COLD), ..Class::default() }));
    world.convert();
    world.set_class(world.inode, INTERIM);
    world
}

fn stranded_bytes(world: &World) -> u64 {
    reporting::conversion(&world.rig.table, &world.repacker.conversion()).unwrap().stranded_bytes
}

#[test]
fn an_interrupted_recall_is_reported_until_it_is_finished() {
    let mut world = recalled();
    world.run(20_000);
    assert!(world.repacker.converter.is_idle(&world.rig.view()));
    assert_eq!(stranded_bytes(&world), 8 << 20);
    world.copy(0..1 << 20);
    world.run(20_000);
    assert_eq!(stranded_bytes(&world), 8 << 20, "other files have changed");
    let snapshot = Snapshot { name: "s".into(), directory: InodeId::ROOT.0, ..Snapshot::default() };
    world.rig.mutate(world.session, Op::Manage(Change::TakeSnapshot(snapshot).into()));
    world.punch(4 << 20, 4 << 20);
    world.set_class(world.inode, 0);
    world.run(20_000);
    assert_eq!(stranded_bytes(&world), 0, "no command changes a snapshot");
}

#[test]
fn an_interrupted_recall_of_a_deleted_file_is_not_reported() {
    let mut world = recalled();
    world.run(20_000);
    world.rig.mutate(world.session, unlink(b"f"));
    world.run(20_000);
    assert_eq!(stranded_bytes(&world), 0);
}

#[test]
fn a_recall_that_goes_on_is_not_reported() {
    let mut world = recalled();
    let copies = [(); 20].map(|()| world.copy(0..1 << 20));
    copies.iter().for_each(|copy| world.set_class(*copy, INTERIM));
    for inode in copies.into_iter().chain([world.inode]) {
        world.run(2_000);
        assert_eq!(stranded_bytes(&world), 0);
        world.set_class(inode, 0);
    }
}
