//! One mount at a time maps a file for writing, and warns of stores beside another mount's writes.

use holdfast_tests::posix::{Mapping, errno};
use holdfast_tests::sharing::{number_in, open};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims, processes};
use nix::sys::signal::Signal;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};

pub(crate) const CLAIMS: &[Claim] = &claims![
    120 => only_the_first_writing_mount_maps_a_file_also_under_a_new_leader_and_worker,
    120 => a_mapping_that_outlives_its_session_gives_way_to_another_mounts,
    120 => a_mount_warns_of_a_mapping_only_beside_another_writer,
];

const METRICS: &str = "127.0.0.1:7413";
const WARNING: &str = "changed through a shared mapping";

fn conflicts_count() -> u64 {
    let metrics = Run::shell(&format!("curl -sS --noproxy '*' http://{METRICS}/metrics")).ok();
    metrics.lines().find_map(|it| it.strip_prefix("holdfast_mount_mapping_conflicts_total ")).unwrap().parse().unwrap()
}

fn try_mapping(file: &File) -> Result<(), i32> {
    Mapping::new(file, 4096, true).map(drop).map_err(|error| error.raw_os_error().unwrap())
}

fn only_the_first_writing_mount_maps_a_file_also_under_a_new_leader_and_worker(room: &mut Room) {
    let (there, here, mount) = room.directory_twice();
    let (first, second) = (open(&here.join("file")), open(&there.join("file")));
    first.set_len(4096).unwrap();
    let check = |byte: u8| {
        let outcomes = [&here, &there].map(|mount| try_mapping(&open(&mount.join("file"))));
        assert_eq!((outcomes, try_mapping(&second)), ([Ok(()), Err(libc::ENODEV)], Err(libc::ENODEV)));
        second.write_all_at(&[byte], 0).unwrap();
        assert_eq!(Mapping::new(&first, 4096, true).unwrap().bytes()[0], byte);
    };
    check(1);
    let cluster = room.cluster();
    let killed = [0, 1, 2].map(|index| (index, cluster.kill("metanode", index)));
    killed.into_iter().for_each(|(index, pid)| cluster.wait_for_another("metanode", index, pid, seconds(30)));
    check(2);
    Run::holdfast().arg("upgrade-mount").arg(mount.point()).ok();
    check(3);
    drop(first);
    wait::for_state("the right passes on", seconds(30), || try_mapping(&open(&there.join("file"))).is_ok());
}

fn a_mapping_that_outlives_its_session_gives_way_to_another_mounts(room: &mut Room) {
    let (there, here, mount) = room.directory_twice();
    let files = ["taken", "kept"].map(|name| open(&here.join(name)));
    files.iter().for_each(|file| file.set_len(4096).unwrap());
    let [mut taken, mut kept] = files.each_ref().map(|file| Mapping::new(file, 4096, true).unwrap());
    // A child that inherits them would wait for the stopped mount when it closes them.
    drop(files);
    let processes = [mount.pid(), mount.worker()];
    processes.iter().for_each(|pid| assert!(processes::signal(*pid, Signal::SIGSTOP)));
    let clients = room.cluster().admin_json(&["client", "list", "demo", "--json"]);
    let point = mount.point().to_str().unwrap();
    let client = clients.as_array().unwrap().iter().find(|it| it["mount"].as_str().unwrap().contains(point)).unwrap();
    room.cluster().admin_ok(&["client", "evict", "demo", &client["id"].to_string()]);
    let mut heir = Mapping::new(&open(&there.join("taken")), 4096, true).unwrap();
    processes.iter().for_each(|pid| assert!(processes::signal(*pid, Signal::SIGCONT)));
    wait::for_state("it has a new session", seconds(60), || File::create(here.join("new")).is_ok());
    (heir.bytes()[0], taken.bytes()[1], kept.bytes()[0]) = (1, 2, 3);
    assert_eq!(errno(taken.sync()), libc::EIO);
    heir.sync().and_then(|()| kept.sync()).unwrap();
    assert_eq!(["taken", "kept"].map(|name| number_in(&File::open(there.join(name)).unwrap())), [1, 3]);
}

fn a_mount_warns_of_a_mapping_only_beside_another_writer(room: &mut Room) {
    let (there, here, mount) = room.directory_twice_with(&["-o", &format!("metrics={METRICS},open_metrics")]);
    let file = open(&here.join("rows"));
    file.set_len(4096).unwrap();
    let mut map = Mapping::new(&file, 4096, true).unwrap();
    let other = open(&there.join("rows"));
    for byte in 1..4 {
        map.bytes()[0] = byte;
        map.sync().unwrap();
        file.write_all_at(&[byte], 1).and_then(|()| other.write_all_at(&[byte], 2)).unwrap();
        assert_eq!(map.bytes()[..3], [byte; 3]);
    }
    assert_eq!(conflicts_count(), 0, "ordinary writes and synced stores are safe");
    assert!(!mount.said().contains(WARNING));

    // The kernel may write a page back by itself before the other write comes.
    wait::for_state("conflicts are counted", seconds(60), || {
        map.bytes()[0] ^= 1;
        other.write_all_at(&[9], 2).unwrap();
        conflicts_count() >= 3
    });
    let (said, named) = (mount.said(), format!("inode={} file=\"rows\"", file.metadata().unwrap().ino()));
    let warnings = Vec::from_iter(said.lines().filter(|line| line.contains(WARNING)));
    assert!(matches!(warnings[..], [only] if only.contains(&named)), "{said}");
}
