//! Bits flipped in shards on disk: never served, read correctly from the others; and an error, not other bytes, where
//! there are not enough others.

use holdfast_tests::block::{Seen, Stamp, run_of_blocks};
use holdfast_tests::posix::data_extents;
use holdfast_tests::posix::write_sharded;
use holdfast_tests::random;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::workload::blocks_of;
use holdfast_tests::{Claim, Cluster, Room, claims, tree, wait};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

const CLAIMS: &[Claim] = &claims![
    150 => flipped_bits_on_two_datanodes_are_read_around,
    200 => flipped_bits_are_found_by_the_scrubber_and_what_was_there_is_restored,
    60 => fsck_checks_every_replica_of_the_metadata,
    150 => fsck_names_the_files_whose_shards_are_damaged_until_they_are_restored,
    180 => damage_in_more_shards_than_the_parity_costs_only_the_pages_that_are_bad_in_all_of_them,
    180 => damage_beyond_the_parity_is_an_error_and_never_other_bytes,
];
/// The suite `file_corruption` also damages segments at random, and restarts their nodes.
const LONG_CLAIMS: &[Claim] = &claims![
    200 => the_periodic_scrub_finds_old_damage_while_a_file_is_rewritten,
    120 => flipped_bits_are_read_around_after_a_restart_too,
    150 => a_datanode_with_bits_flipped_all_over_its_segments_harms_nothing,
];

/// A large file, whose shards are segments of their own, and small ones, which are packed.
const SIZES_IN_BLOCKS: [u64; 6] = [6000, 300, 40, 5, 1, 1];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn write_files(directory: &Path, first_id: u64) {
    fs::create_dir_all(directory).unwrap();
    for (size, file) in SIZES_IN_BLOCKS.into_iter().zip(first_id..) {
        let path = directory.join(file.to_string());
        write_sharded(&path, &run_of_blocks(file, 0, size, 1));
    }
}

fn check_files(directory: &Path, first_id: u64) {
    for (size, file) in SIZES_IN_BLOCKS.into_iter().zip(first_id..) {
        let blocks = blocks_of(&directory.join(file.to_string()));
        assert_eq!(blocks.len() as u64, size);
        for (seen, index) in blocks.into_iter().zip(0..) {
            assert_eq!(seen, Seen::Block(Stamp { file, index, generation: 1 }), "block {index} of file {file}");
        }
    }
}

/// Files of a datanode's disk, open for writing. A running one renames and removes some between the listing and the open.
fn disk_files(cluster: &Cluster, datanode: u64) -> Vec<File> {
    let open = |path| match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        opened => Some(opened.unwrap()),
    };
    tree::files_below(&cluster.role_directory("datanode", datanode).join("disk")).into_iter().filter_map(open).collect()
}

fn flip_bit(file: &File, at: u64, bit: u64) {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], at).unwrap();
}

/// Flips a bit in every block of these test files that is on a datanode's disk; how many it found.
fn flip_blocks_of(cluster: &Cluster, datanode: u64, ids: std::ops::Range<u64>) -> usize {
    flip_chosen_blocks(cluster, datanode, ids, |_| true)
}

/// The same for the blocks with some indexes in their files.
fn flip_chosen_blocks(
    cluster: &Cluster,
    datanode: u64,
    ids: std::ops::Range<u64>,
    is_chosen: fn(u64) -> bool,
) -> usize {
    const WINDOW: usize = 4 << 20;
    // Where a block's own fields end; the beginning of the next window overlaps.
    const FIELDS: usize = 32;
    let (mut count, mut window) = (0, vec![0; WINDOW + FIELDS]);
    for file in disk_files(cluster, datanode) {
        // A block may be in two windows, and a second flip would mend it.
        let mut blocks = BTreeSet::new();
        for at in data_extents(&file).unwrap().into_iter().flat_map(|(start, end)| (start..end).step_by(WINDOW)) {
            let read = file.read_at(&mut window, at).unwrap();
            let index_at = |found: &usize| u64::from_le_bytes(window[found + 16..][..8].try_into().unwrap());
            let found = find_blocks(&window[..read], &ids).into_iter().filter(|found| is_chosen(index_at(found)));
            blocks.extend(found.map(|found| at + found as u64));
        }
        blocks.iter().for_each(|block| flip_bit(&file, block + 1000, 4));
        file.sync_all().unwrap();
        count += blocks.len();
    }
    count
}

/// Where blocks of these test files begin in a window; the last bytes of it are only looked into.
fn find_blocks(window: &[u8], ids: &std::ops::Range<u64>) -> Vec<usize> {
    let start = Stamp { file: 0, index: 0, generation: 1 }.block();
    let magic: [u8; 8] = start[..8].try_into().unwrap();
    let last = window.len().saturating_sub(31);
    let is_block = |at: &usize| {
        let id = u64::from_le_bytes(window[at + 8..at + 16].try_into().unwrap());
        window[*at..at + 8] == magic && ids.contains(&id)
    };
    (0..last).filter(|at| window[*at] == magic[0]).filter(is_block).collect()
}

fn ids_from(first: u64) -> std::ops::Range<u64> {
    first..first + SIZES_IN_BLOCKS.len() as u64
}

fn flipped_bits_on_two_datanodes_are_read_around(room: &mut Room) {
    let cluster = room.cluster();
    write_files(&cluster.mount().join("two"), 100);
    let flipped: Vec<usize> = (0..2).map(|datanode| flip_blocks_of(cluster, datanode, ids_from(100))).collect();
    eprintln!("flipped {flipped:?}");
    assert!(flipped.iter().all(|count| *count > 500), "the blocks were not found on the disks: {flipped:?}");
    // A mount that has cached nothing.
    let cold = cluster.mount_again("demo");
    check_files(&cold.point().join("two"), 100);
    cold.unmount();
    check_files(&cluster.mount().join("two"), 100);
}

/// As much damage as the parity bears, and once that is gone as much again on other disks.
fn flipped_bits_are_found_by_the_scrubber_and_what_was_there_is_restored(room: &mut Room) {
    let cluster = room.cluster();
    write_files(&cluster.mount().join("scrubbed"), 600);
    let flip = |datanodes: std::ops::Range<u64>| {
        let flipped: Vec<usize> = datanodes.map(|datanode| flip_blocks_of(cluster, datanode, ids_from(600))).collect();
        assert!(flipped.iter().all(|count| *count > 500), "the blocks were not found on the disks: {flipped:?}");
    };
    flip(0..2);
    cluster.admin_ok(&["scrub", "start"]);
    wait::for_state("all is verified, and nothing is damaged any more", Duration::from_secs(150), || {
        let disks = cluster.admin_json(&["scrub", "status", "--json"])["disks"].clone();
        let is_done = |disk: &serde_json::Value| disk["round_done"] == true && disk["damaged_shards"] == 0;
        disks.as_array().is_some_and(|disks| disks.len() == 6 && disks.iter().all(is_done))
    });
    flip(2..4);
    let cold = cluster.mount_again("demo");
    check_files(&cold.point().join("scrubbed"), 600);
    cold.unmount();
}

fn the_periodic_scrub_finds_old_damage_while_a_file_is_rewritten(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--code", "2+1", "--datanodes", "3", "--metanodes", "1"]);
    write_sharded(&cluster.mount().join("cold"), &run_of_blocks(650, 0, 512, 1));
    cluster.admin_ok(&["cluster", "set", "--scrub-period", "3s"]);
    let hot = run_of_blocks(651, 0, 256, 1);
    let rewrite_until = |what: &str, state: &dyn Fn() -> bool| {
        wait::for_state(what, Duration::from_secs(60), || {
            write_sharded(&cluster.mount().join("hot"), &hot);
            state()
        });
    };
    rewrite_until("every disk has completed two passes", &|| {
        let status = cluster.admin_json(&["scrub", "status", "--json"]);
        status["disks"].as_array().unwrap().iter().all(|disk| disk["passes"].as_u64() >= Some(2))
    });
    let flipped: usize =
        (0..2).map(|datanode| flip_blocks_of(&cluster, datanode, 650..651)).find(|it| *it > 0).unwrap();
    eprintln!("flipped {flipped}");
    rewrite_until("the damage is found", &|| cluster.said().contains("damaged shard found"));
}

fn fsck_checks_every_replica_of_the_metadata(room: &mut Room) {
    let cluster = room.cluster();
    wait::for_state("all three replicas are checked", Duration::from_secs(50), || {
        let replicas = cluster.admin(&["fsck", "demo", "--json"]).json()["replicas"].as_array().cloned().unwrap();
        replicas.iter().map(|replica| &replica["state"]).eq(["consistent"; 3].iter())
    });
}

/// The datanodes read all that they hold for it, so that what it names is restored as well.
fn fsck_names_the_files_whose_shards_are_damaged_until_they_are_restored(room: &mut Room) {
    let cluster = room.cluster();
    write_files(&cluster.mount().join("checked"), 700);
    let flipped = flip_blocks_of(cluster, 3, ids_from(700));
    assert!(flipped > 500, "{flipped} blocks were found on the disk");
    let fsck = || cluster.admin(&["fsck", "demo", "--verify-data", "--json"]);
    let found = fsck();
    assert_eq!(found.status.and_then(|status| status.code()), Some(3), "{}", found.describe());
    let findings = found.json()["findings"].as_array().cloned().unwrap_or_default();
    let of_file = |finding: &&serde_json::Value| finding["files"] == serde_json::json!(["/checked/700"]);
    let finding = findings.iter().find(of_file).unwrap_or_else(|| panic!("{}", found.describe()));
    assert_eq!((&finding["readable"], &finding["lacks"][0]["state"]), (&true.into(), &"damaged".into()));
    wait::for_state("fsck finds nothing any more", Duration::from_secs(100), || {
        fsck().status.is_some_and(|status| status.success())
    });
    check_files(&cluster.mount().join("checked"), 700);
}

fn flipped_bits_are_read_around_after_a_restart_too(room: &mut Room) {
    let cluster = room.cluster();
    write_files(&cluster.mount().join("restarted"), 200);
    cluster.stop();
    let flipped: Vec<usize> = (2..4).map(|datanode| flip_blocks_of(cluster, datanode, ids_from(200))).collect();
    assert!(flipped.iter().all(|count| *count > 500), "the blocks were not found on the disks: {flipped:?}");
    cluster.up();
    check_files(&cluster.mount().join("restarted"), 200);
}

fn damage_in_more_shards_than_the_parity_costs_only_the_pages_that_are_bad_in_all_of_them(room: &mut Room) {
    let cluster = room.cluster();
    // One chunk, with 256 blocks in each of four data shards.
    let (path, content) = (cluster.mount().join("pages"), run_of_blocks(900, 0, 1024, 1));
    write_sharded(&path, &content);
    let flip = |is_chosen| (0..6).map(|node| flip_chosen_blocks(cluster, node, 900..901, is_chosen)).sum::<usize>();
    assert_eq!(flip(|index| [1, 258, 515].contains(&index)), 3);
    let cold = cluster.mount_again("demo");
    assert!(fs::read(cold.point().join("pages")).unwrap() == content);
    cold.unmount();
    cluster.admin_ok(&["scrub", "start"]);
    wait::for_state("the shards are rebuilt", Duration::from_secs(120), || {
        cluster.admin(&["fsck", "demo", "--verify-data"]).status.is_some_and(|status| status.success())
    });

    // The scrub may still be running, and must not have one shard rebuilt before the others are damaged.
    cluster.admin_ok(&["pause-healing"]);
    assert_eq!(flip(|index| [20, 276, 532].contains(&index)), 3);
    let cold = cluster.mount_again("demo");
    let file = File::open(cold.point().join("pages")).unwrap();
    let is_readable = |index: usize| {
        let mut block = [0; 4096];
        file.read_exact_at(&mut block, index as u64 * 4096).is_ok() && block == content[index * 4096..][..4096]
    };
    assert_eq!([19, 21, 20, 277].map(is_readable), [true, true, false, true]);
    drop(file);
    cold.unmount();

    // This copy shares its data, which lies in a damaged shard.
    let (mut original, part) = (File::open(&path).unwrap(), cluster.mount().join("part"));
    original.seek(SeekFrom::Start(64 * 4096)).unwrap();
    io::copy(&mut original.take(128 * 4096), &mut File::create(&part).unwrap()).unwrap();
    let counts = |options: &[&str]| {
        let found = cluster.admin(&[&["fsck", "demo", "--json"], options].concat()).json();
        ["lost_files", "files_to_rewrite"].map(|list| found[list].as_array().map(Vec::len))
    };
    assert_eq!(counts(&["--verify-data"]), [Some(1), Some(1)]);
    cluster.admin_ok(&["resume-healing"]);
    wait::for_state("the intact file is copied", Duration::from_secs(120), || counts(&[]) == [Some(1), Some(0)]);
    let cold = cluster.mount_again("demo");
    assert!(fs::read(cold.point().join("part")).unwrap() == content[64 * 4096..192 * 4096]);
    cold.unmount();
    room.drop_cluster();
}

fn damage_beyond_the_parity_is_an_error_and_never_other_bytes(room: &mut Room) {
    let cluster = room.cluster();
    write_files(&cluster.mount().join("beyond"), 300);
    let flipped: usize = (0..6).map(|datanode| flip_blocks_of(cluster, datanode, ids_from(300))).sum();
    let all: u64 = SIZES_IN_BLOCKS.iter().sum();
    assert!(flipped as u64 >= all, "{flipped} blocks of {all} were found on the disks");
    let cold = cluster.mount_again("demo");
    for file in ids_from(300) {
        let path = cold.point().join("beyond").join(file.to_string());
        match fs::read(&path) {
            Err(error) => assert_eq!(error.raw_os_error(), Some(libc::EIO), "file {file}"),
            // A chunk of one data shard has its bytes in the parity too.
            Ok(_) => {
                let whole = blocks_of(&path).into_iter().zip(0..);
                whole.for_each(|(seen, index)| assert_eq!(seen, Seen::Block(Stamp { file, index, generation: 1 })));
            }
        }
    }
    // The large file's stripes have no data shard that is whole.
    let large = cold.point().join("beyond/300");
    assert_eq!(fs::read(large).unwrap_err().raw_os_error(), Some(libc::EIO));
    cold.unmount();
    wait::for_state("status says that data is out of reach", Duration::from_secs(60), || {
        let status = cluster.admin(&["status", "--json"]);
        status.status.and_then(|status| status.code()) == Some(4)
            && status.json()["problems"][0]["kind"] == "unreadable_chunks"
    });
    room.drop_cluster();
}

fn a_datanode_with_bits_flipped_all_over_its_segments_harms_nothing(room: &mut Room) {
    const STRIDE: u64 = 32 << 10;
    let cluster = room.cluster();
    write_files(&cluster.mount().join("all"), 400);
    cluster.stop();
    let mut random = random::fresh("places of flipped bits");
    let mut flipped = 0;
    for file in disk_files(cluster, 4) {
        // The small files beside the segments say what the disk is.
        if file.metadata().unwrap().len() < 1 << 20 {
            continue;
        }
        for (start, end) in data_extents(&file).unwrap() {
            let mut at = start + random.below(STRIDE);
            while at < end {
                flip_bit(&file, at, random.below(8));
                flipped += 1;
                at += 1 + random.below(2 * STRIDE);
            }
        }
    }
    assert!(flipped > 50, "only {flipped} bits were flipped");
    cluster.up();
    check_files(&cluster.mount().join("all"), 400);
    write_files(&cluster.mount().join("new"), 500);
    let cold = cluster.mount_again("demo");
    check_files(&cold.point().join("new"), 500);
    cold.unmount();
}
