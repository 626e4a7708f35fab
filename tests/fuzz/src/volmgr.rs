//! The volume manager's state, under whatever nodes, tables and operators have it propose.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_common::LogIndex;
use holdfast_consensus::StateMachine;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{
    ActivateVolume, AllocateGroups, ChangeStorage, ChooseVolmgrs, ClusterCommand, ClusterReply, ConfirmDrops,
    CreateVolume, DeleteVolume, DiskRecord, EndMove, EndTask, EndVolmgrChange, GroupRecord, Initialise, LabelDisks,
    LabelNode, MemberRecord, MinimumLevels, MoveTable, RegisterNode, RemoveNode, RenewNode, ReplaceMember,
    RestoreVolume, RetireGroups, SetHealing, SetVolume, StartDrain, VolumeKey,
};
use holdfast_proto::control::{Role, VolumeState};
use holdfast_proto::security::WrappedKey;
use holdfast_proto::storage::{Layout, Storage};
use holdfast_volmgr::ClusterMachine;
use prost::Message;

use crate::input::Input;
use crate::table::{restored, snapshot};

const NAMES: [&str; 5] = ["a", "b", "c", "", "a/b"];
const ADDRESSES: [&str; 3] = ["x:1", "y:2", ""];

/// A cluster of three metanodes (ids 2 to 4) and three datanodes with two disks each (ids 5 to 7, disks 1 to 6).
pub(crate) fn new() -> ClusterMachine {
    let mut machine = ClusterMachine::default();
    let initialise = Initialise { cluster: vec![1; 16].into(), secret: vec![2; 32].into(), ..Default::default() };
    let disk = DiskRecord { disk: 0, total_bytes: 1 << 40, available_bytes: 1 << 40, file_system: 1, removed: false };
    let node = |number: u64, role: Role, disks_count| {
        Op::RegisterNode(RegisterNode {
            role: (role as i32).unsigned_abs(),
            address: format!("node:{number}"),
            generation: 1,
            disks: vec![disk; disks_count],
            format_nonce: number,
            ..RegisterNode::default()
        })
    };
    let metanodes = (1..=3).map(|number| node(number, Role::Metanode, 0));
    let datanodes = (4..=6).map(|number| node(number, Role::Datanode, 2));
    for op in [Op::Initialise(initialise)].into_iter().chain(metanodes).chain(datanodes) {
        assert_eq!(apply(&mut machine, op).map(|reply| reply.refusal), Some(0));
    }
    machine
}

/// The answer; none if the command stops the replica.
fn apply(machine: &mut ClusterMachine, op: Op) -> Option<ClusterReply> {
    let command = ClusterCommand { version: 1, time_ns: 1, op: Some(op), audit: None };
    let answer = machine.apply(LogIndex(1), &command.encode_to_vec()).ok()?;
    Some(ClusterReply::decode(answer).expect("an answer is a reply"))
}

/// The first byte says whether the rest is one encoded command, or what many are made of.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut machine = new();
    if input.byte() == b'p' {
        // The bytes are a command or none.
        drop(machine.apply(LogIndex(1), input.rest()));
    } else {
        run_made(&mut machine, input);
    }
    prove(&machine);
}

fn run_made(machine: &mut ClusterMachine, mut input: Input<'_>) {
    while !input.is_empty() {
        let (before, op) = (machine.clone(), op(&mut input));
        match apply(machine, op.clone()) {
            Some(reply) if reply.refusal == 0 => {}
            Some(_) => assert!(machine.state() == before.state(), "a refused command changed the state: {op:?}"),
            None => assert!(matches!(op, Op::Initialise(_)), "a command stops the volume manager: {op:?}"),
        }
    }
}

/// Checks a state, however it came about.
fn prove(machine: &ClusterMachine) {
    let state = machine.state();
    let living = || state.volumes().values().filter(|volume| volume.state != VolumeState::Deleting);
    assert_eq!(living().map(|volume| &volume.name).collect::<BTreeSet<_>>().len(), living().count(), "equal names");
    for volume in state.volumes().values() {
        assert!(volume.groups.keys().all(|group| *group < volume.next_group), "a group was never given");
        for group in volume.groups.values() {
            let disks: BTreeSet<_> = group.members.iter().map(|member| member.disk).collect();
            let width = volume.storage.layouts[group.layout as usize].width() as usize;
            assert_eq!((group.members.len(), disks.len()), (width, width));
            assert!(disks.into_iter().all(|disk| state.node_of_disk(disk).is_some()), "a member is no disk");
        }
    }
    let again: ClusterMachine = restored(&mut &snapshot(machine)[..]).expect("a snapshot is read back");
    assert!(again.state() == state, "a state differs from its snapshot");
}

fn op(input: &mut Input<'_>) -> Op {
    let (volume, incarnation) = (input.byte() % 8, input.byte() % 4);
    let (volume, incarnation) = (u64::from(volume), u64::from(incarnation));
    match input.byte() % 16 {
        0 => Op::Initialise(Initialise {
            cluster: Bytes::copy_from_slice(input.take(16)),
            secret: Bytes::copy_from_slice(input.take(32)),
            ..Default::default()
        }),
        1 | 2 => register(input),
        3 => Op::CreateVolume(CreateVolume {
            request: input.number(),
            name: input.pick(&NAMES).to_owned(),
            data_shards: input.number32(),
            parity_shards: input.number32(),
            quota_bytes: input.number(),
            replicas: input.list(5, Input::number),
            failed_disks: input.list(3, Input::number),
            failure_domain: input.number32(),
            async_dirs: volume % 2 == 1,
            is_code_chosen: incarnation % 2 == 1,
            key: (volume % 3 == 1).then(|| WrappedKey { master: incarnation, ..WrappedKey::default() }),
            storage: (volume == 6).then(|| storage(input)),
        }),
        4 if incarnation % 2 == 0 => storage_op(input, volume, incarnation / 2),
        4 => Op::ActivateVolume(ActivateVolume { volume, incarnation, has_locks: None }),
        5 => Op::DeleteVolume(DeleteVolume { volume, incarnation, request: 0 }),
        6 => {
            let key = |input: &mut Input<'_>| VolumeKey {
                volume: input.number(),
                incarnation: input.number(),
                replica: input.number(),
            };
            Op::ConfirmDrops(ConfirmDrops { node: input.number(), volumes: input.list(3, key) })
        }
        7 | 8 => Op::AllocateGroups(AllocateGroups { volume, incarnation, groups: input.list(3, group) }),
        9 => Op::ReplaceMember(ReplaceMember {
            volume,
            incarnation,
            group: input.number(),
            epoch: input.number(),
            slot: input.number32(),
            member: input.is_set().then(|| member(input)),
        }),
        10 => Op::SetHealing(SetHealing {
            shutdown: None,
            grace_ms: input.maybe(),
            paused: input.is_set().then(|| input.is_set()),
            scrub_period_ms: input.maybe(),
            share_percent: input.is_set().then(|| input.number32()),
            scrub_now: input.is_set(),
            balance_off: input.is_set().then(|| input.is_set()),
            host_grace_ms: (volume > 3).then_some(incarnation),
        }),
        11 if volume == 7 => Op::RequireLevels(MinimumLevels { nodes: input.number32(), clients: input.number32() }),
        11 => Op::RemoveNode(RemoveNode { node: input.number(), disk: input.number() }),
        12 if input.is_set() => Op::RestoreVolume(RestoreVolume {
            volume,
            incarnation,
            replicas: input.list(5, Input::number),
            request: input.number(),
        }),
        12 if input.is_set() => Op::RenewNode(RenewNode { node: input.number(), generation: input.number() }),
        12 if input.is_set() => Op::RenewReplica(VolumeKey { volume, incarnation, replica: input.number() }),
        12 => Op::StartDrain(StartDrain { disks: input.list(3, Input::number) }),
        13 => Op::LabelNode(LabelNode {
            disk_locations: Vec::new(),
            node: input.number(),
            zone: input.is_set().then(|| input.pick(&NAMES).to_owned()),
            rack: None,
            host: input.is_set().then(|| input.pick(&NAMES).to_owned()),
            leaving: None,
            maintenance: None,
        }),
        14 if input.is_set() => Op::EndMove(EndMove { volume, incarnation, plan: u64::from(input.byte() % 4) }),
        14 => {
            let plan = u64::from(input.byte() % 4);
            Op::MoveTable(MoveTable { volume, incarnation, plan, replicas: input.list(5, Input::number) })
        }
        _ if input.is_set() => {
            let plan = u64::from(input.byte() % 4);
            match input.is_set() {
                _ if input.is_set() => Op::SetVolume(SetVolume {
                    volume,
                    incarnation,
                    name: input.is_set().then(|| input.pick(&NAMES).to_owned()),
                    quota_bytes: input.maybe(),
                    failure_domain: input.is_set().then(|| input.number32()),
                    async_dirs: (plan != 0).then_some(plan % 2 == 1),
                }),
                true => Op::EndVolmgrChange(EndVolmgrChange { plan }),
                false => Op::ChooseVolmgrs(ChooseVolmgrs { plan, volmgrs: input.list(5, Input::number) }),
            }
        }
        _ => Op::EndTask(EndTask { task: input.number(), cancelled: input.is_set() }),
    }
}

fn storage_op(input: &mut Input<'_>, volume: u64, incarnation: u64) -> Op {
    match input.byte() % 3 {
        0 => Op::LabelDisks(LabelDisks { disks: input.list(3, Input::number), label: input.pick(&NAMES).to_owned() }),
        1 => Op::RetireGroups(RetireGroups { volume, incarnation, below: input.list(3, Input::number) }),
        _ => Op::ChangeStorage(ChangeStorage {
            volume,
            incarnation,
            storage: Some(storage(input)),
            failure_domains: input.list(3, Input::number32),
        }),
    }
}

fn storage(input: &mut Input<'_>) -> Storage {
    let layout = |input: &mut Input<'_>| Layout {
        data_shards: input.number32(),
        parity_shards: input.number32(),
        zones_count: input.number32(),
        ..Layout::default()
    };
    let mut storage = Storage { version: input.number(), layouts: input.list(3, layout), ..Storage::plain(1, 1) };
    storage.classes[0].layout = input.number32();
    storage
}

fn register(input: &mut Input<'_>) -> Op {
    let disk = |input: &mut Input<'_>| DiskRecord {
        disk: input.number(),
        total_bytes: input.number(),
        available_bytes: input.number(),
        file_system: input.number(),
        removed: false,
    };
    Op::RegisterNode(RegisterNode {
        node: input.number(),
        role: input.number32(),
        address: input.pick(&ADDRESSES).to_owned(),
        generation: input.number(),
        disks: input.list(4, disk),
        format_nonce: input.number(),
        living_elsewhere: input.is_set(),
        enrolled: 0,
    })
}

fn member(input: &mut Input<'_>) -> MemberRecord {
    // Each datanode of the cluster has two disks.
    let disk = input.number();
    MemberRecord { disk, node: if input.is_set() { input.number() } else { 5 + disk.saturating_sub(1) / 2 } }
}

fn group(input: &mut Input<'_>) -> GroupRecord {
    let (group, members, epoch) = (input.number(), input.list(6, member), input.number());
    GroupRecord { group, members, epoch, layout: u32::from(group % 4 == 3) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_make_a_volume_with_block_groups() {
        let mut machine = new();
        run_made(&mut machine, Input::new(&include_bytes!("../corpus/volmgr/volume")[1..]));
        let groups: Vec<usize> = machine.state().volumes().values().map(|volume| volume.groups.len()).collect();
        assert_eq!(groups, [2]);
    }
}
