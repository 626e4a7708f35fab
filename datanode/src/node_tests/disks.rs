//! Claims about a node some of whose disks cannot be read, or are not there.

use holdfast_common::DiskId;

use super::*;

fn damage(disk: &std::path::Path, copies: &[&str]) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = copies.iter().map(|name| disk.join(name));
    let saved = paths.map(|path| {
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, [&bytes[..20], b"rotten"].concat()).unwrap();
        (path, bytes)
    });
    saved.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_with_one_good_copy_of_its_superblock_serves() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    rig.put(&node, 12, 2, 8 * KIB).await;
    node.shutdown().await;
    for copy in ["superblock", "superblock-copy"] {
        let saved = damage(&rig.path("disk1"), &[copy]);
        let node = rig.start().await;
        let (response, _) = rig.read(&node, vec![range(12, 2, 0, 8 * KIB)]).await;
        assert_eq!(status(response.results[0].status), Status::Ok);
        node.shutdown().await;
        saved.into_iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_without_superblock_is_reported_lost_by_its_id_and_learns_what_it_missed() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    rig.put(&node, 11, 1, 8 * KIB).await;
    rig.put(&node, 12, 2, 8 * KIB).await;
    node.shutdown().await;
    let saved = damage(&rig.path("disk1"), &["superblock", "superblock-copy"]);
    let node = rig.start().await;
    let (response, _) = rig.read(&node, vec![range(11, 1, 0, 4096), range(12, 2, 0, 4096)]).await;
    let statuses: Vec<Status> = response.results.iter().map(|result| status(result.status)).collect();
    assert_eq!(statuses, [Status::Ok, Status::DiskFailed]);
    let beats = rig.volmgr.0.lock().heartbeats.len();
    until("a heartbeat", || rig.volmgr.0.lock().heartbeats.len() > beats).await;
    let mut health: Vec<_> =
        rig.volmgr.0.lock().heartbeats.last().unwrap().disks.iter().map(|d| (d.disk, d.healthy, d.away)).collect();
    health.sort_unstable();
    assert_eq!(health, [(11, true, false), (12, false, true)]);
    // While it is away, a floor is set, and the volume's life ends.
    let floor =
        SetFloorRequest { store: 0, volume: 3, incarnation: 1, floor: 50, proof: proof(Claim::SetFloor(ChunkId(50))) };
    let set: SetFloorResponse = rig.call(&node, method::DATA_SET_FLOOR, floor).await;
    assert_eq!(status(set.status), Status::Ok);
    node.shutdown().await;
    saved.into_iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let node = rig.start().await;
    assert_eq!(status(rig.put(&node, 12, 49, 8 * KIB).await.status), Status::BelowFloor);
    node.shutdown().await;
    let saved = damage(&rig.path("disk1"), &["superblock", "superblock-copy"]);
    let node = rig.start().await;
    let request = DropVolumeRequest { volume: 3, incarnation: 1, proof: proof(Claim::DropVolume) };
    let dropped: DropVolumeResponse = rig.call(&node, method::DATA_DROP_VOLUME, request).await;
    assert_eq!(status(dropped.status), Status::Ok);
    node.shutdown().await;
    saved.into_iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let node = rig.start().await;
    assert_eq!(status(rig.put(&node, 12, 60, 8 * KIB).await.status), Status::Dropped);
    until("what it held is given back", || {
        let script = rig.volmgr.0.lock();
        script.heartbeats.last().is_some_and(|beat| beat.disks.iter().all(|disk| disk.used_bytes == 0))
    })
    .await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_one_process_count_the_space_of_their_file_system_once() {
    let rig = Rig::new().await;
    let process = Process::default();
    let available = async |node: &Datanode| {
        let probe: ProbeResponse = rig.call(node, method::DATA_PROBE, ProbeRequest {}).await;
        probe.disks[0].available_bytes
    };
    let node = start_in(rig.config(), &process).await.unwrap();
    let alone = available(&node).await;
    let config = DatanodeConfig {
        directory: rig.path("node2"),
        disks: vec![rig.path("disk2"), rig.path("disk3")],
        ..rig.config()
    };
    format(&config.directory, &config.disks).await.unwrap();
    let apart = start(config.clone()).await.unwrap();
    let beside_another_process = available(&node).await;
    assert!(beside_another_process > alone / 4 * 3, "{beside_another_process} of {alone}");
    apart.shutdown().await;
    let beside = start_in(config, &process).await.unwrap();
    let shared = available(&node).await;
    assert!(shared < alone / 4 * 3 && shared > alone / 4, "half of {alone}: {shared}");
    beside.shutdown().await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_without_its_disks_and_takes_returned_and_new_ones_into_service() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    rig.put(&node, 12, 2, 8 * KIB).await;
    node.shutdown().await;
    for disk in ["disk0", "disk1"] {
        std::fs::rename(rig.path(disk), rig.path(&format!("{disk}-away"))).unwrap();
        std::fs::create_dir(rig.path(disk)).unwrap();
    }
    let node = rig.start().await;
    healthy(&rig, &[(11, false), (12, false)]).await;
    let detail = rig.volmgr.0.lock().heartbeats.last().unwrap().disk_details[1].clone();
    assert!(detail.error.contains("is not formatted as a datanode disk"), "{detail:?}");
    assert_eq!(detail.location.unwrap().device, holdfast_node::locate(&rig.path("disk1-away")).device);
    let floor =
        SetFloorRequest { store: 0, volume: 3, incarnation: 1, floor: 50, proof: proof(Claim::SetFloor(ChunkId(50))) };
    let set: SetFloorResponse = rig.call(&node, method::DATA_SET_FLOOR, floor).await;
    assert_eq!(status(set.status), Status::Ok);

    // It returns at the other path. The rename fails unless that is still empty.
    std::fs::rename(rig.path("disk1-away"), rig.path("disk0")).unwrap();
    healthy(&rig, &[(12, true)]).await;
    assert_eq!(status(rig.read(&node, vec![range(12, 2, 0, 4096)]).await.0.results[0].status), Status::Ok);
    assert_eq!(status(rig.put(&node, 12, 49, 8 * KIB).await.status), Status::BelowFloor);

    add_disk(&rig.path("node"), &rig.path("disk1"), DiskId(0)).await.unwrap();
    healthy(&rig, &[(11, true), (12, true)]).await;
    assert_eq!(status(rig.put(&node, 11, 60, 8 * KIB).await.status), Status::Ok);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_failed_for_good_is_not_away_even_if_it_is_not_there() {
    let rig = Rig::new().await;
    rig.start().await.shutdown().await;
    std::fs::write(rig.path("node").join("failed-12"), b"").unwrap();
    for is_there in [true, false] {
        if !is_there {
            std::fs::remove_dir_all(rig.path("disk1")).unwrap();
        }
        let node = rig.start().await;
        let beats = rig.volmgr.0.lock().heartbeats.len();
        until("a heartbeat", || rig.volmgr.0.lock().heartbeats.len() > beats).await;
        let disks = rig.volmgr.0.lock().heartbeats.last().unwrap().disks.clone();
        let disk = disks.iter().find(|disk| disk.disk == 12).unwrap();
        assert!(!disk.healthy && !disk.away, "there: {is_there}");
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_was_failed_for_lack_of_space_returns_by_itself_and_another_on_request() {
    use holdfast_proto::data::{RecoverDiskRequest, RecoverDiskResponse};
    let rig = Rig::new().await;
    let node = rig.start().await;
    rig.put(&node, 11, 1, 8 * KIB).await;
    rig.put(&node, 12, 2, 8 * KIB).await;
    node.shutdown().await;
    let reasons = ["punching: No space left on device (os error 28)", "fdatasync: Input/output error (os error 5)"];
    for ((disk, path), reason) in [(11, "disk0"), (12, "disk1")].into_iter().zip(reasons) {
        let note = crate::store::failure::encode(holdfast_common::DiskId(disk), reason);
        std::fs::write(rig.path(path).join("failed"), &note).unwrap();
        std::fs::write(rig.path("node").join(format!("failed-{disk}")), &note).unwrap();
    }
    let node = rig.start().await;
    healthy(&rig, &[(11, true), (12, false)]).await;
    let floor =
        SetFloorRequest { store: 0, volume: 3, incarnation: 1, floor: 50, proof: proof(Claim::SetFloor(ChunkId(50))) };
    let _: SetFloorResponse = rig.call(&node, method::DATA_SET_FLOOR, floor).await;
    let recover = async |disk| {
        let ask = |start| rig.call(&node, method::DATA_RECOVER_DISK, RecoverDiskRequest { disk, start });
        let mut response: RecoverDiskResponse = ask(true).await;
        let deadline = std::time::Instant::now() + 6 * TIMEOUT;
        while response.status() == Status::Busy && std::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
            response = ask(false).await;
        }
        (response.status(), response.was_checked, response.sampled_shards)
    };
    assert_eq!(recover(11).await, (Status::Ok, false, 0));
    assert_eq!(recover(13).await, (Status::WrongDisk, false, 0));
    std::fs::rename(rig.path("disk1"), rig.path("away")).unwrap();
    assert_eq!(recover(12).await, (Status::DiskFailed, false, 0));
    std::fs::rename(rig.path("away"), rig.path("disk1")).unwrap();
    assert_eq!(recover(12).await, (Status::Ok, true, 1));
    healthy(&rig, &[(11, true), (12, true)]).await;
    let (response, _) = rig.read(&node, vec![range(11, 1, 0, 4096), range(12, 2, 0, 4096)]).await;
    assert!(response.results.iter().all(|result| status(result.status) == Status::Ok));
    assert_eq!(status(rig.put(&node, 12, 49, 8 * KIB).await.status), Status::BelowFloor);
    node.shutdown().await;
}

async fn healthy(rig: &Rig, expected: &[(u64, bool)]) {
    until("the disks' health is reported", || {
        let script = rig.volmgr.0.lock();
        let last = script.heartbeats.last();
        last.is_some_and(|beat| beat.disks.iter().map(|disk| (disk.disk, disk.healthy)).eq(expected.iter().copied()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_whose_directory_was_removed_or_swapped_stops_serving_and_says_so() {
    for swapped in [false, true] {
        let rig = Rig::new().await;
        let node = rig.start().await;
        rig.put(&node, 11, 1, 8 * KIB).await;
        rig.put(&node, 12, 2, 8 * KIB).await;
        healthy(&rig, &[(11, true), (12, true)]).await;
        std::fs::rename(rig.path("disk1"), rig.path("elsewhere")).unwrap();
        if swapped {
            std::fs::create_dir(rig.path("disk1")).unwrap();
        }
        healthy(&rig, &[(11, true), (12, false)]).await;
        assert!(rig.volmgr.0.lock().heartbeats.last().unwrap().disks[1].away, "it may come back");
        let (response, _) = rig.read(&node, vec![range(11, 1, 0, 4096), range(12, 2, 0, 4096)]).await;
        let statuses: Vec<Status> = response.results.iter().map(|result| status(result.status)).collect();
        assert_eq!(statuses, [Status::Ok, Status::DiskFailed]);
        // It is as good as before once it is back in its place.
        let _ = std::fs::remove_dir_all(rig.path("disk1"));
        std::fs::rename(rig.path("elsewhere"), rig.path("disk1")).unwrap();
        healthy(&rig, &[(11, true), (12, true)]).await;
        let (response, _) = rig.read(&node, vec![range(12, 2, 0, 4096)]).await;
        assert_eq!(status(response.results[0].status), Status::Ok);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_own_directory_was_removed_stops_serving_and_says_why() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    std::fs::remove_dir_all(rig.path("node")).unwrap();
    let why = tokio::time::timeout(TIMEOUT, node.refused()).await.unwrap();
    assert!(why.contains("is not formatted"), "{why}");
}

/// Set in the process whose soft limit is lowered.
const CHILD: &str = "HOLDFAST_LOW_SOFT_LIMIT";
/// Soft limit that a shell might give it.
const SOFT_LIMIT: u64 = 256;

fn open_files_max() -> libc::rlimit {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to an rlimit of ours, and this call writes nothing else.
    assert_eq!(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) }, 0);
    limit
}

/// In a process of its own, because limits are a process's.
#[test]
fn a_start_raises_the_limit_of_open_files_as_far_as_it_may() {
    if std::env::var_os(CHILD).is_none() {
        let claim = "node_tests::disks::a_start_raises_the_limit_of_open_files_as_far_as_it_may";
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", claim, "--nocapture"]).env(CHILD, "1").output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains("1 passed"), "{said}{complaint}");
        return;
    }
    let hard = open_files_max().rlim_max;
    assert!(hard > SOFT_LIMIT, "this system allows only {hard} open files: nothing can be raised");
    let low = libc::rlimit { rlim_cur: SOFT_LIMIT, rlim_max: hard };
    // SAFETY: the pointer is to an rlimit of ours, which the call only reads.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const low) }, 0);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let rig = Rig::new().await;
        assert_eq!(open_files_max().rlim_cur, SOFT_LIMIT, "formatting needs few");
        let node = rig.start().await;
        assert_eq!(open_files_max().rlim_cur, hard);
        node.shutdown().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_added_gets_its_id_at_the_next_start_and_others_keep_theirs() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    rig.put(&node, 11, 1, 8 * KIB).await;
    // While it runs.
    add_disk(&rig.path("node"), &rig.path("disk2"), DiskId(0)).await.unwrap();
    add_disk(&rig.path("node"), &rig.path("disk2"), DiskId(0)).await.unwrap();
    for (directory, disk) in [("node", "disk1"), ("node", "node"), ("nowhere", "disk3")] {
        assert!(add_disk(&rig.path(directory), &rig.path(disk), DiskId(0)).await.is_err(), "{disk} for {directory}");
    }
    assert!(!rig.path("disk3").exists());
    node.shutdown().await;
    let disks = ["disk0", "disk1", "disk2"].map(|name| rig.path(name)).to_vec();
    let node = start(DatanodeConfig { disks, ..rig.config() }).await.unwrap();
    healthy(&rig, &[(11, true), (12, true), (13, true)]).await;
    assert_eq!(status(rig.put(&node, 13, 2, 8 * KIB).await.status), Status::Ok);
    let (response, _) = rig.read(&node, vec![range(11, 1, 0, 4096), range(13, 2, 0, 4096)]).await;
    assert!(response.results.iter().all(|result| status(result.status) == Status::Ok));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_another_datanode_is_identified() {
    use crate::superblock::DiskSuperblock;
    let rig = Rig::new().await;
    rig.start().await.shutdown().await;
    let (home, disk) = (rig.path("node"), rig.path("disk1"));
    crate::check_disk(&home, &disk).unwrap();
    DiskSuperblock { node: holdfast_common::NodeId(99), ..DiskSuperblock::read(&disk).unwrap() }.write(&disk).unwrap();
    let node = rig.start().await;
    healthy(&rig, &[(11, true), (12, false)]).await;
    let detail = rig.volmgr.0.lock().heartbeats.last().unwrap().disk_details[1].clone();
    assert!(detail.error.contains("holds disk 12 of datanode 99"), "{detail:?}");
    assert_eq!(std::path::Path::new(&detail.node_directory), home);
    assert_eq!(crate::check_disk(&home, &disk).unwrap_err().to_string(), detail.error);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_disk_is_in_service_while_another_is_reported_as_loading() {
    use holdfast_proto::control::disk_detail::Fault;
    let rig = Rig::new().await;
    rig.start().await.shutdown().await;
    // Opening the disk reads this file, which ends when the pipe is closed.
    let path = rig.path("disk1").join("damage");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let pipe = std::fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
    let reports = |faults: [Fault; 2]| {
        let script = rig.volmgr.0.lock();
        script.heartbeats.last().is_some_and(|beat| beat.disk_details.iter().map(|it| it.fault()).eq(faults))
    };
    let release = async {
        until("one disk serves", || reports([Fault::None, Fault::Loading])).await;
        std::fs::remove_file(&path).unwrap();
        drop(pipe);
        until("both disks serve", || reports([Fault::None; 2])).await;
    };
    let (node, ()) = tokio::join!(Box::pin(rig.start()), release);
    assert_eq!(status(rig.put(&node, 12, 2, 8 * KIB).await.status), Status::Ok);
    node.shutdown().await;
}
