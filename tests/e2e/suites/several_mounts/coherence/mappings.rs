//! One mount at a time maps a file for writing, and its stores leave the writes of other mounts alone.

use holdfast_tests::posix::{Mapping, errno, lock_bytes};
use holdfast_tests::sharing::{count, number_in, open};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims, processes};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::thread;

pub(crate) const CLAIMS: &[Claim] = &claims![
    120 => only_the_first_writing_mount_maps_a_file_also_under_a_new_leader_and_worker,
    120 => a_mapping_that_outlives_its_session_gives_way_to_another_mounts,
    120 => a_refused_write_back_is_reported_as_a_lost_write,
    120 => the_index_of_a_sqlite_log_is_used_on_one_mount_at_a_time,
    120 => an_open_waits_for_the_close_of_the_mount_that_maps_the_file,
    120 => stores_and_the_writes_of_another_mount_to_the_same_page_all_survive,
    120 => appends_of_a_mapped_descriptor_stay_whole_beside_those_of_another_mount,
    120 => a_mount_warns_of_a_mapping_only_beside_another_mounts_mapping,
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
    wait::for_state("its pages are dropped", seconds(60), || try_mapping(&open(&here.join("kept"))).is_ok());
    (heir.bytes()[0], taken.bytes()[1], kept.bytes()[0]) = (1, 2, 3);
    assert_eq!(errno(taken.sync()), libc::EIO);
    heir.sync().and_then(|()| kept.sync()).unwrap();
    assert_eq!(["taken", "kept"].map(|name| number_in(&File::open(there.join(name)).unwrap())), [1, 3]);
}

fn a_refused_write_back_is_reported_as_a_lost_write(room: &mut Room) {
    const LENGTH_BYTES: usize = 4 << 20;
    let (there, here, mount) = room.directory_twice();
    room.cluster().admin_ok(&["quota", "set", there.to_str().unwrap(), "--size", "1M"]);
    let file = open(&here.join("rows"));
    file.set_len(LENGTH_BYTES as u64).unwrap();
    Mapping::new(&file, LENGTH_BYTES, true).unwrap().bytes().fill(7);
    drop(file);
    // The kernel reports it once by itself.
    for _ in 0..2 {
        let report = Run::holdfast().arg("sync").arg(&here).end().describe();
        assert!(report.contains("/rows' was lost"), "{report}");
    }
    let said = mount.said();
    assert!(said.lines().any(|it| it.contains("written data is lost") && it.contains("file=\"rows\"")), "{said}");
    // The kernel's own report, of any errno, precedes the mount's.
    let failures = (0..4).map_while(|_| open(&here.join("rows")).sync_all().err());
    assert_eq!(failures.last().and_then(|error| error.raw_os_error()), Some(libc::EDQUOT));
    Run::holdfast().arg("sync").arg(&here).ok();
}

fn the_index_of_a_sqlite_log_is_used_on_one_mount_at_a_time(room: &mut Room) {
    let (there, here, _mount) = room.directory_twice();
    // It opens the index as a user does who may only read it.
    let query = "sqlite3 'file:db?mode=ro&readonly_shm=1' 'SELECT n FROM t' 2>&1";
    let script = format!(
        "PRAGMA journal_mode = wal; CREATE TABLE t(n); INSERT INTO t VALUES (7);\n.system sh query {}\n.system sh query {}\n",
        here.display(),
        there.display()
    );
    fs::write(here.join("query"), format!("cd $1; {query} | tee -a answers")).unwrap();
    fs::write(here.join("script"), script).unwrap();
    Run::shell("sqlite3 db <script").within(&here).ok();
    let answers = fs::read_to_string(here.join("answers")).unwrap();
    assert!(answers.starts_with("7\n") && answers.contains("disk I/O error"), "{answers}");
    assert_eq!(Run::shell("sqlite3 db 'SELECT n FROM t'").within(&there).ok(), "7\n");

    // A reader may have tested the byte before the other mount locked it.
    for (name, outcome) in [("late-shm", Err(Some(libc::EIO))), ("plain", Ok(()))] {
        let (first, second) = (open(&here.join(name)), File::open(there.join(name)).unwrap());
        let lock = |file, kind| lock_bytes(file, libc::F_OFD_SETLK, kind, (128, 1)).map(drop);
        lock(&first, libc::F_RDLCK).unwrap();
        assert_eq!(lock(&second, libc::F_RDLCK).map_err(|error| error.raw_os_error()), outcome);
        assert_eq!(lock(&first, libc::F_WRLCK).is_ok(), outcome.is_err(), "a refused lock is not held");
    }
}

fn an_open_waits_for_the_close_of_the_mount_that_maps_the_file(room: &mut Room) {
    let (there, here, mount) = room.directory_twice();
    let requests_count = || count(mount.point(), "layer=\"metadata\"");
    let mut round = 0;
    // The wait is so short that a busy machine may miss it.
    wait::for_state("an open that found another writer can be mapped", seconds(60), || {
        round += 1;
        let (first, path) = (open(&there.join(round.to_string())), here.join(round.to_string()));
        let counts = [(); 2].map(|()| (File::options().write(true).open(&path).unwrap(), requests_count()));
        let (before, plain_count) = (counts[1].1, counts[1].1 - counts[0].1);
        thread::scope(|scope| {
            let second = scope.spawn(|| try_mapping(&open(&path)));
            // It has asked more than an open that does not wait.
            while !second.is_finished() && requests_count() <= before + plain_count {
                thread::yield_now();
            }
            drop(first);
            second.join().unwrap().is_ok()
        })
    });
}

fn stores_and_the_writes_of_another_mount_to_the_same_page_all_survive(room: &mut Room) {
    const WRITES_COUNT: usize = 100;
    let (there, here, _mount) = room.directory_twice();
    let file = open(&here.join("file"));
    file.set_len(8192).unwrap();
    let (mut map, other) = (Mapping::new(&file, 8192, true).unwrap(), open(&there.join("file")));
    map.bytes()[1000] = 7;
    let mut stores_count = 0_u32;
    thread::scope(|scope| {
        let writer = scope.spawn(|| (0..WRITES_COUNT as u64).for_each(|at| other.write_all_at(&[1], 4 + at).unwrap()));
        while !writer.is_finished() {
            assert_eq!(map.bytes()[..4], stores_count.to_le_bytes(), "a store was lost");
            stores_count += 1;
            map.bytes()[..4].copy_from_slice(&stores_count.to_le_bytes());
            if stores_count.is_multiple_of(64) {
                map.sync().unwrap();
            }
            thread::yield_now();
        }
    });
    map.bytes()[5000] = 8;
    other.set_len(2000).unwrap();
    map.sync().unwrap();
    let mut wanted = [&stores_count.to_le_bytes()[..], &[1; WRITES_COUNT]].concat();
    wanted.resize(2000, 0);
    wanted[1000] = 7;
    assert_eq!([&here, &there].map(|mount| fs::read(mount.join("file")).unwrap()), [wanted.clone(), wanted]);
}

fn appends_of_a_mapped_descriptor_stay_whole_beside_those_of_another_mount(room: &mut Room) {
    // Most cross the end of a page, where the kernel splits them.
    const RECORD_BYTES: usize = 3001;
    const RECORDS_COUNT: usize = 40;
    let (there, here, _mount) = room.directory_twice();
    let open = |mount: &std::path::Path| File::options().read(true).append(true).create(true).open(mount.join("log"));
    let logs = [open(&here).unwrap(), open(&there).unwrap()];
    (&logs[0]).write_all(&[0; RECORD_BYTES]).unwrap();
    let mut map = Mapping::new(&logs[0], RECORD_BYTES, true).unwrap();
    map.bytes().fill(3);
    thread::scope(|scope| {
        for (byte, mut log) in (1..).zip(&logs) {
            scope.spawn(move || (0..RECORDS_COUNT).for_each(|_| log.write_all(&[byte; RECORD_BYTES]).unwrap()));
        }
    });
    let mut cached = vec![0; (2 * RECORDS_COUNT + 1) * RECORD_BYTES];
    logs[0].read_exact_at(&mut cached, 0).unwrap();
    assert!(cached == fs::read(there.join("log")).unwrap(), "the mounts differ");
    let count_of = |byte| cached.chunks(RECORD_BYTES).filter(|record| record.iter().all(|it| *it == byte)).count();
    assert_eq!([1, 2, 3].map(count_of), [RECORDS_COUNT, RECORDS_COUNT, 1]);
}

fn a_mount_warns_of_a_mapping_only_beside_another_mounts_mapping(room: &mut Room) {
    let (there, here, mount) =
        room.directory_twice_with(&["-o", &format!("sharedmaps,metrics={METRICS},open_metrics")]);
    let (other, file) = (open(&there.join("rows")), open(&here.join("rows")));
    file.set_len(4096).unwrap();
    let [mut map, mut other_map] = [&file, &other].map(|file| Mapping::new(file, 4096, true).unwrap());
    for byte in 1..4 {
        map.bytes()[0] = byte;
        other.write_all_at(&[byte], 2).and_then(|()| file.write_all_at(&[byte], 1)).unwrap();
        assert_eq!(map.bytes()[..3], [byte; 3]);
    }
    assert_eq!(conflicts_count(), 0, "ordinary writes are safe");
    assert!(!mount.said().contains(WARNING));

    // The kernel may write a page back by itself before the other write comes.
    wait::for_state("conflicts are counted", seconds(60), || {
        map.bytes()[0] ^= 1;
        other_map.bytes()[2] ^= 1;
        other_map.sync().unwrap();
        conflicts_count() >= 3
    });
    let (said, named) = (mount.said(), format!("inode={} file=\"rows\"", file.metadata().unwrap().ino()));
    let warnings = Vec::from_iter(said.lines().filter(|line| line.contains(WARNING)));
    assert!(matches!(warnings[..], [only] if only.contains(&named)), "{said}");
}
