//! The state machine by named cases and by random commands.

use holdfast_proto::cluster::{
    ActivateVolume, AllocateGroups, ConfirmDrops, CreateVolume, DeleteVolume, DiskRecord, EndTask, GroupRecord,
    MemberRecord, RegisterNode, ReplaceMember, SetHealing, StartDrain, VolumeKey,
};
use holdfast_proto::control::TaskState;
use proptest::prelude::*;

use super::*;

const CLUSTER: [u8; 16] = [9; 16];

fn apply(state: &mut ClusterState, op: Op) -> ClusterReply {
    state
        .apply(ClusterCommand { version: COMMAND_VERSION, time_ns: 77, op: Some(op), audit: None })
        .expect("a sound command")
}

fn kind(reply: &ClusterReply) -> Option<RefusalKind> {
    RefusalKind::from_number(reply.refusal)
}

fn initialise() -> Op {
    Op::Initialise(Initialise { cluster: CLUSTER.to_vec().into(), secret: vec![1; 32].into(), ..Default::default() })
}

fn node(id: u64, role: Role, address: &str, generation: u64, disks: &[u64]) -> RegisterNode {
    RegisterNode {
        node: id,
        role: (role as i32).unsigned_abs(),
        address: address.to_owned(),
        generation,
        disks: disks
            .iter()
            .map(|disk| DiskRecord { disk: *disk, total_bytes: 10, available_bytes: 5, file_system: 1, removed: false })
            .collect(),
        format_nonce: 0,
        living_elsewhere: false,
        enrolled: 0,
    }
}

/// Three metanodes (2, 3, 4) and as many datanodes (from 5) with one disk each (from 1).
fn cluster_of(datanodes: u64) -> ClusterState {
    let mut state = ClusterState::default();
    apply(&mut state, initialise());
    for index in 0..3 {
        apply(&mut state, Op::RegisterNode(node(0, Role::Metanode, &format!("h:{index}"), 1, &[])));
    }
    for index in 0..datanodes {
        apply(&mut state, Op::RegisterNode(node(0, Role::Datanode, &format!("d:{index}"), 1, &[0])));
    }
    state
}

fn create(name: &str, k: u32, m: u32) -> CreateVolume {
    CreateVolume {
        request: 1,
        name: name.to_owned(),
        data_shards: k,
        parity_shards: m,
        quota_bytes: 0,
        replicas: vec![2, 3, 4],
        ..CreateVolume::default()
    }
}

fn group(id: u64, disks: &[u64]) -> GroupRecord {
    let members = disks.iter().map(|disk| MemberRecord { disk: *disk, node: disk + 4 }).collect();
    GroupRecord { group: id, members, epoch: 0, layout: 0 }
}

/// Group 1 of volume 2 gets this disk.
fn replace(epoch: u64, slot: u32, disk: u64) -> ReplaceMember {
    let member = Some(MemberRecord { disk, node: disk + 4 });
    ReplaceMember { volume: 2, incarnation: 1, group: 1, epoch, slot, member }
}

#[test]
fn a_node_keeps_its_id_and_gets_it_once_even_when_the_answer_was_lost() {
    let mut state = cluster_of(0);
    let first = RegisterNode { format_nonce: 42, ..node(0, Role::Datanode, "d:1", 1, &[0, 0]) };
    let reply = apply(&mut state, Op::RegisterNode(first.clone()));
    assert_eq!((reply.node, &reply.disks[..]), (5, &[1, 2][..]));
    let again = apply(&mut state, Op::RegisterNode(first));
    assert_eq!((again.node, again.disks), (reply.node, reply.disks));
    let moved = apply(&mut state, Op::RegisterNode(node(5, Role::Datanode, "d:2", 2, &[1, 2, 0])));
    assert_eq!((moved.node, &moved.disks[..]), (5, &[1, 2, 3][..]));
    assert_eq!(state.nodes()[&NodeId(5)].address, "d:2");
    assert_eq!(state.node_of_disk(DiskId(3)), Some(NodeId(5)));
}

#[test]
fn an_old_or_second_living_node_is_refused_and_changes_nothing() {
    let mut state = cluster_of(1);
    apply(&mut state, Op::RegisterNode(node(5, Role::Datanode, "d:0", 7, &[1])));
    let before = state.clone();
    let refused = |state: &mut ClusterState, register: RegisterNode| {
        let reply = apply(state, Op::RegisterNode(register));
        kind(&reply).expect("refused")
    };
    let older = node(5, Role::Datanode, "d:0", 6, &[1]);
    assert_eq!(refused(&mut state, older), RefusalKind::Forbidden);
    let twin = node(5, Role::Datanode, "d:9", 7, &[1]);
    assert_eq!(refused(&mut state, twin), RefusalKind::Busy);
    let newer = node(5, Role::Datanode, "d:9", 8, &[1]);
    let beside = RegisterNode { living_elsewhere: true, ..newer.clone() };
    assert_eq!(refused(&mut state, beside), RefusalKind::Busy);
    assert_eq!(refused(&mut state, node(5, Role::Metanode, "d:0", 8, &[])), RefusalKind::Forbidden);
    assert_eq!(refused(&mut state, node(5, Role::Datanode, "d:0", 8, &[99])), RefusalKind::Forbidden);
    assert_eq!(refused(&mut state, node(77, Role::Datanode, "d:0", 8, &[])), RefusalKind::NotFound);
    assert_eq!(refused(&mut state, node(0, Role::Unknown, "d:0", 8, &[])), RefusalKind::Invalid);
    assert_eq!(state, before);
    assert_eq!(kind(&apply(&mut state, Op::RegisterNode(newer))), None);
}

#[test]
fn a_code_mode_larger_than_the_cluster_is_refused_in_plain_words() {
    let mut state = cluster_of(6);
    let before = state.clone();
    let reply = apply(&mut state, Op::CreateVolume(create("v", 8, 4)));
    assert_eq!(reply.detail, "code 8+4 needs 12 disks, the cluster has 6");
    let failed = CreateVolume { failed_disks: vec![3], ..create("v", 4, 2) };
    assert_eq!(apply(&mut state, Op::CreateVolume(failed)).detail, "code 4+2 needs 6 disks, the cluster has 5");
    assert_eq!(state, before);
    assert_eq!(kind(&apply(&mut state, Op::CreateVolume(create("v", 4, 2)))), None);
}

#[test]
fn a_volume_is_created_once_however_often_it_is_proposed() {
    let mut state = cluster_of(6);
    let reply = apply(&mut state, Op::CreateVolume(create("v", 4, 2)));
    let before = state.clone();
    assert_eq!(apply(&mut state, Op::CreateVolume(create("v", 4, 2))), reply);
    let other = CreateVolume { request: 2, ..create("v", 4, 2) };
    assert_eq!(kind(&apply(&mut state, Op::CreateVolume(other))), Some(RefusalKind::Exists));
    assert_eq!(state, before);
}

#[test]
fn names_replicas_and_codes_that_make_no_sense_are_refused() {
    for name in ["", "-v", ".v", "a b", "a/b", "ä", "A", "_v", &"x".repeat(64)] {
        assert!(check_volume_name(name).is_err(), "{name}");
    }
    for name in ["v", "a.b_c-9", &"x".repeat(63)] {
        assert_eq!(check_volume_name(name), Ok(()));
    }
    let mut state = cluster_of(6);
    for replicas in [vec![], vec![2, 3], vec![2, 2, 3], vec![2, 3, 5], vec![2, 3, 99]] {
        let command = CreateVolume { replicas: replicas.clone(), ..create("v", 4, 2) };
        assert!(kind(&apply(&mut state, Op::CreateVolume(command))).is_some(), "{replicas:?}");
    }
    for (k, m) in [(0, 2), (4, 0), (63, 2), (300, 1)] {
        let reply = apply(&mut state, Op::CreateVolume(create("v", k, m)));
        assert_eq!(kind(&reply), Some(RefusalKind::Invalid), "{k}+{m}");
    }
}

#[test]
fn a_deleted_volume_is_listed_until_every_node_confirmed_and_its_name_is_free_at_once() {
    let mut state = cluster_of(2);
    let volume = apply(&mut state, Op::CreateVolume(create("v", 1, 1))).volume;
    apply(&mut state, Op::ActivateVolume(ActivateVolume { volume, incarnation: 1, has_locks: None }));
    let delete = Op::DeleteVolume(DeleteVolume { volume, incarnation: 1, request: 0 });
    assert_eq!(apply(&mut state, delete.clone()).refusal, 0);
    assert!(state.volume_named("v").is_none());
    let second = apply(&mut state, Op::CreateVolume(create("v", 1, 1))).volume;
    assert_ne!(second, volume);
    let confirm = |state: &mut ClusterState, node, incarnation| {
        let volumes = vec![VolumeKey { volume, incarnation, replica: 0 }];
        apply(state, Op::ConfirmDrops(ConfirmDrops { node, volumes }));
    };
    for node in [2, 3, 4, 5] {
        confirm(&mut state, node, 1);
    }
    confirm(&mut state, 6, 2);
    assert_eq!(state.volumes()[&VolumeId(volume)].drop_pending, [NodeId(6)].into());
    confirm(&mut state, 6, 1);
    assert!(!state.volumes().contains_key(&VolumeId(volume)));
    assert_eq!(apply(&mut state, delete).refusal, 0, "a repetition");
    assert_eq!(state.volume_named("v").map(|(id, _)| id.0), Some(second), "meets no later volume of the name");
    for (volume, incarnation) in [(99, 1), (second, 2)] {
        let reply = apply(&mut state, Op::DeleteVolume(DeleteVolume { volume, incarnation, request: 0 }));
        assert_eq!(kind(&reply), Some(RefusalKind::NotFound));
    }
}

#[test]
fn a_repeated_allocation_answers_the_groups_of_the_first() {
    let mut state = cluster_of(3);
    let volume = apply(&mut state, Op::CreateVolume(create("v", 1, 1))).volume;
    let mut allocate = |groups: Vec<GroupRecord>| {
        apply(&mut state, Op::AllocateGroups(AllocateGroups { volume, incarnation: 1, groups }))
    };
    let first = allocate(vec![group(1, &[1, 2]), group(2, &[2, 3])]);
    let again = allocate(vec![group(1, &[3, 1]), group(2, &[3, 1]), group(3, &[3, 1])]);
    assert_eq!(again.groups, [group(1, &[1, 2]), group(2, &[2, 3]), group(3, &[3, 1])]);
    assert_eq!(first.groups[..], again.groups[..2]);
    for bad in [group(5, &[1, 2]), group(4, &[1]), group(4, &[1, 1]), group(4, &[1, 99])] {
        assert!(kind(&allocate(vec![bad.clone()])).is_some(), "{bad:?}");
    }
    assert_eq!(state.groups_per_disk()[&DiskId(3)], 2);
}

/// A volume with one group on disks 1 and 2, of five.
fn with_group() -> ClusterState {
    let mut state = cluster_of(5);
    apply(&mut state, Op::CreateVolume(create("v", 1, 1)));
    let groups = vec![group(1, &[1, 2])];
    assert_eq!(apply(&mut state, Op::AllocateGroups(AllocateGroups { volume: 2, incarnation: 1, groups })).refusal, 0);
    state
}

fn members(state: &ClusterState) -> Vec<u64> {
    state.volumes()[&VolumeId(2)].groups[&GroupId(1)].members.iter().map(|member| member.disk.0).collect()
}

#[test]
fn a_replaced_member_counts_no_more_and_a_question_of_an_older_epoch_is_refused() {
    let mut state = with_group();
    for _ in 0..2 {
        assert_eq!(apply(&mut state, Op::ReplaceMember(replace(3, 0, 4))).refusal, 0);
        assert_eq!((members(&state), state.member_disks()), (vec![4, 2], [DiskId(2), DiskId(4)].into()));
    }
    let before = state.clone();
    let late = apply(&mut state, Op::ReplaceMember(replace(2, 0, 5)));
    assert_eq!(kind(&late), Some(RefusalKind::Busy));
    assert_eq!(late.detail, "a member of block group 1 was replaced in epoch 3, but this request is from epoch 2");
    for (wrong, refusal) in [
        (replace(4, 2, 5), RefusalKind::Busy),
        (replace(4, 0, 99), RefusalKind::Busy),
        (ReplaceMember { member: None, ..replace(4, 0, 5) }, RefusalKind::Busy),
        (ReplaceMember { group: 2, ..replace(4, 0, 5) }, RefusalKind::NotFound),
        (ReplaceMember { incarnation: 2, ..replace(4, 0, 5) }, RefusalKind::NotFound),
    ] {
        assert_eq!(kind(&apply(&mut state, Op::ReplaceMember(wrong))), Some(refusal), "{wrong:?}");
    }
    assert_eq!(state, before);
}

/// Slot 0 gave its disk up since, and slot 1 has it.
#[test]
fn a_disk_that_stands_at_another_slot_changes_places() {
    let mut state = with_group();
    apply(&mut state, Op::ReplaceMember(replace(2, 0, 3)));
    assert_eq!(apply(&mut state, Op::ReplaceMember(replace(3, 1, 3))).refusal, 0);
    assert_eq!(members(&state), [2, 3]);
}

fn drain(state: &mut ClusterState, disks: &[u64]) -> ClusterReply {
    apply(state, Op::StartDrain(StartDrain { disks: disks.to_vec() }))
}

fn end(state: &mut ClusterState, task: u64, cancelled: bool) -> ClusterReply {
    apply(state, Op::EndTask(EndTask { task, cancelled }))
}

#[test]
fn a_drain_is_begun_once_and_its_disks_leave_until_it_is_cancelled() {
    let mut state = with_group();
    assert_eq!((drain(&mut state, &[1]).task, drain(&mut state, &[1]).task), (1, 1));
    assert_eq!((state.leaving_disks(), state.tasks()[&1].places_count), ([DiskId(1)].into(), 1));
    assert_eq!(kind(&drain(&mut state, &[1, 2])), Some(RefusalKind::Exists));
    assert_eq!(kind(&drain(&mut state, &[99])), Some(RefusalKind::NotFound));
    assert_eq!(kind(&end(&mut state, 7, true)), Some(RefusalKind::NotFound));
    for (cancelled, left) in [(false, vec![DiskId(1)]), (true, vec![]), (false, vec![])] {
        end(&mut state, 1, cancelled);
        assert_eq!(state.leaving_disks().into_iter().collect::<Vec<_>>(), left);
    }
    assert_eq!(drain(&mut state, &[1]).task, 2);
    assert_eq!(ClusterState::from_snapshot(&state.to_snapshot()), Ok(state));
}

/// It was chosen before the drain began, or nothing else was left.
#[test]
fn an_emptied_disk_that_gets_a_place_is_drained_again() {
    let mut state = with_group();
    for task in [drain(&mut state, &[4]).task, drain(&mut state, &[3]).task] {
        end(&mut state, task, false);
    }
    apply(&mut state, Op::ReplaceMember(replace(2, 0, 4)));
    let groups = vec![group(2, &[2, 3])];
    apply(&mut state, Op::AllocateGroups(AllocateGroups { volume: 2, incarnation: 1, groups }));
    assert!(state.tasks().values().all(|task| task.state == TaskState::Running));
}

#[test]
fn of_cancelled_tasks_the_last_ones_are_remembered() {
    let mut state = with_group();
    for _ in 0..40 {
        let task = drain(&mut state, &[1]).task;
        end(&mut state, task, true);
    }
    assert_eq!(state.tasks().keys().copied().collect::<Vec<_>>(), (25..=40).collect::<Vec<_>>());
    assert_eq!(end(&mut state, 1, false).refusal, 0, "a heartbeat finds it done");
    // An old one that is cancelled late is the last one that ended.
    let old = drain(&mut state, &[4]).task;
    end(&mut state, old, false);
    for _ in 0..20 {
        let task = drain(&mut state, &[1]).task;
        end(&mut state, task, true);
    }
    assert_eq!(end(&mut state, old, true).refusal, 0);
    assert_eq!((state.tasks().len(), state.tasks()[&old].state), (16, TaskState::Cancelled));
}

#[test]
fn settings_of_healing_stay_until_they_are_set_anew_and_no_grace_at_all_is_one_of_them() {
    let mut state = cluster_of(0);
    assert_eq!((state.healing().grace_ms(), state.healing().paused), (300_000, false));
    let mut set = |grace_ms, paused| {
        apply(&mut state, Op::SetHealing(SetHealing { grace_ms, paused, ..SetHealing::default() }));
        state = ClusterState::from_snapshot(&state.to_snapshot()).unwrap();
        (state.healing().grace_ms(), state.healing().paused)
    };
    assert_eq!(set(None, Some(true)), (300_000, true));
    assert_eq!(set(Some(0), None), (0, true));
    assert_eq!(set(None, Some(false)), (0, false));
}

#[test]
fn what_no_sound_volume_manager_proposes_stops_the_replica() {
    let mut state = cluster_of(0);
    let before = state.clone();
    let command = |version, op| ClusterCommand { version, time_ns: 0, op, audit: None };
    assert_eq!(state.apply(command(3, Some(initialise()))), Err(BrokenCommand::UnknownVersion(3)));
    assert_eq!(state.apply(command(1, None)), Err(BrokenCommand::UnknownKind));
    let other =
        Op::Initialise(Initialise { cluster: vec![8; 16].into(), secret: vec![1; 32].into(), ..Default::default() });
    assert!(matches!(state.apply(command(1, Some(other))), Err(BrokenCommand::OtherCluster { .. })));
    let again = Op::Initialise(Initialise {
        cluster: CLUSTER.to_vec().into(),
        secret: vec![2; 32].into(),
        host_grace_ms: Some(9),
        scrub_period_ms: Some(9),
    });
    assert!(state.apply(command(1, Some(again))).is_ok());
    assert_eq!(state, before, "the first secret and settings stay");
}

fn random_op() -> impl Strategy<Value = Op> {
    let name = prop_oneof![Just("a"), Just("b"), Just("c"), Just("-bad")];
    let register = (0u64..12, 0u32..3, 0u64..4, 0u64..4, proptest::collection::vec(0u64..6, 0..3), any::<bool>());
    prop_oneof![
        3 => register.prop_map(|(id, role, address, generation, disks, living)| {
            let role = [Role::Unknown, Role::Metanode, Role::Datanode][role as usize];
            Op::RegisterNode(RegisterNode {
                living_elsewhere: living,
                ..node(id, role, &format!("h:{address}"), generation, &disks)
            })
        }),
        2 => (name, 0u64..3, proptest::collection::vec(2u64..6, 0..4)).prop_map(|(name, request, replicas)| {
            Op::CreateVolume(CreateVolume { request, replicas, ..create(name, 1, 1) })
        }),
        1 => (2u64..5, 1u64..3).prop_map(|(volume, incarnation)| {
            Op::ActivateVolume(ActivateVolume { volume, incarnation, has_locks: None })
        }),
        1 => (1u64..6, 1u64..3).prop_map(|(volume, incarnation)| {
            Op::DeleteVolume(DeleteVolume { volume, incarnation, request: 0 })
        }),
        2 => (2u64..9, 2u64..5).prop_map(|(node, volume)| {
            Op::ConfirmDrops(ConfirmDrops { node, volumes: vec![VolumeKey { volume, incarnation: 1, replica: 0 }] })
        }),
        2 => (2u64..5, 1u64..5, 1u64..4, 1u64..4).prop_map(|(volume, id, a, b)| {
            Op::AllocateGroups(AllocateGroups { volume, incarnation: 1, groups: vec![group(id, &[a, b])] })
        }),
        2 => (1u64..3, 0u64..4, 0u32..3, 1u64..5).prop_map(|(group, epoch, slot, disk)| {
            Op::ReplaceMember(ReplaceMember { group, ..replace(epoch, slot, disk) })
        }),
        1 => (proptest::option::of(0u64..2), proptest::option::of(any::<bool>())).prop_map(|(grace_ms, paused)| {
            Op::SetHealing(SetHealing { grace_ms, paused, ..SetHealing::default() })
        }),
        1 => proptest::collection::vec(0u64..6, 0..3).prop_map(|disks| Op::StartDrain(StartDrain { disks })),
        1 => (0u64..4, any::<bool>()).prop_map(|(task, cancelled)| Op::EndTask(EndTask { task, cancelled })),
    ]
}

proptest! {
    #[test]
    fn refusals_change_nothing_ids_are_unique_and_snapshots_read_back(ops in proptest::collection::vec(random_op(), 1..60)) {
        let mut state = cluster_of(3);
        let (mut volumes, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        for op in ops {
            let before = state.clone();
            let reply = apply(&mut state, op.clone());
            if reply.refusal != 0 {
                prop_assert_eq!(&state, &before, "{:?} was refused", op);
                continue;
            }
            if matches!(op, Op::CreateVolume(_)) && state.volumes().len() > before.volumes().len() {
                prop_assert!(volumes.insert(reply.volume), "volume id {} twice", reply.volume);
            }
            if matches!(&op, Op::RegisterNode(r) if r.node == 0) && state.nodes().len() > before.nodes().len() {
                prop_assert!(nodes.insert(reply.node), "node id {} twice", reply.node);
            }
        }
        let mut disks = BTreeSet::new();
        for disk in state.nodes().values().flat_map(|n| n.disks.keys()) {
            prop_assert!(disks.insert(*disk), "disk {} of two nodes", disk);
        }
        for group in state.volumes().values().flat_map(|volume| volume.groups.values()) {
            let distinct: BTreeSet<_> = group.members.iter().map(|member| member.disk).collect();
            prop_assert_eq!(distinct.len(), group.members.len(), "{:?}", group);
        }
        let living = state.volumes().values().filter(|volume| volume.state != VolumeState::Deleting);
        let members = living.flat_map(|volume| volume.groups.values()).flat_map(|group| &group.members);
        prop_assert_eq!(state.member_disks(), members.map(|member| member.disk).collect::<BTreeSet<_>>());
        let bytes = state.to_snapshot();
        let whole: holdfast_proto::cluster::ClusterSnapshot = prost::Message::decode(&bytes[..]).unwrap();
        prop_assert_eq!(&prost::Message::encode_to_vec(&whole), &bytes);
        prop_assert_eq!(ClusterState::from_snapshot(&bytes), Ok(state));
    }
}

#[test]
fn a_snapshot_of_every_earlier_version_is_read() {
    let state = cluster_of(1);
    let mut snapshot = state.to_snapshot();
    assert_eq!(snapshot[..2], [8, 8], "field 1, version 8");
    for version in 1..=8 {
        snapshot[1] = version;
        assert_eq!(ClusterState::from_snapshot(&snapshot).as_ref(), Ok(&state));
    }
}

#[test]
fn a_snapshot_of_a_newer_version_or_of_rubbish_is_refused() {
    let mut newer = cluster_of(1).to_snapshot();
    newer[1] = 9;
    assert!(ClusterState::from_snapshot(&newer).is_err());
    assert!(ClusterState::from_snapshot(&[0xff; 9]).is_err());
}

#[test]
fn a_restored_volume_keeps_async_dirs() {
    let mut state = cluster_of(6);
    apply(&mut state, Op::CreateVolume(CreateVolume { async_dirs: true, ..create("v", 4, 2) }));
    let volume = state.volume_named("v").unwrap().0.0;
    let restore = holdfast_proto::cluster::RestoreVolume {
        volume,
        incarnation: 1,
        replicas: vec![2, 3, 4],
        ..Default::default()
    };
    apply(&mut state, Op::RestoreVolume(restore));
    let (_, info) = state.volume_named("v").unwrap();
    assert_eq!((info.incarnation.0, info.async_dirs), (2, true));
}
