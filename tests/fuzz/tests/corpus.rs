//! Every target holds for its corpus, and for what lies near it: each file with random changes, the same in every run.

#![allow(clippy::unwrap_used)] // Helpers of tests, too, end the test when something is not as it must be.

use holdfast_common::Random;
use holdfast_common::test_size::short_or_long;
use holdfast_fuzz::{TARGETS, Target};
use std::path::{Path, PathBuf};

/// Says which input failed, if one does.
struct Running<'a> {
    file: &'a Path,
    mutation: u32,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("mutation {} of {} failed; 0 is the file itself", self.mutation, self.file.display());
        }
    }
}

fn corpus(target: &Target) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name);
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    for _ in 0..=random.below(4) {
        let at = random.index(bytes.len() + 1);
        match random.below(6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.splice(at..at, random.bytes(3))),
            2 => drop(bytes.drain(at..(at + 3).min(bytes.len()))),
            3 => bytes.extend_from_within(at..(at + 20).min(bytes.len())),
            _ if at == bytes.len() => bytes.push(0xff),
            4 => bytes[at] ^= 1 << random.below(8),
            _ => bytes[at] = random.bytes(1)[0],
        }
    }
}

fn hold(name: &str) {
    let target = TARGETS.iter().find(|target| target.name == name).unwrap();
    let files = corpus(target);
    assert!(!files.is_empty(), "{name} has no corpus");
    for (file, seed) in files.iter().zip(1..) {
        let (original, mut random) = (std::fs::read(file).unwrap(), Random::new(seed));
        let mut running = Running { file, mutation: 0 };
        target.run(&original);
        for mutation in 1..=target.mutations / short_or_long(4, 1) {
            running.mutation = mutation;
            let mut bytes = original.clone();
            mutate(&mut bytes, &mut random);
            target.run(&bytes);
        }
    }
}

#[test]
fn hostile_frames_are_refused_or_taken_as_they_were_sent() {
    hold("frames");
}

#[test]
fn a_damaged_credential_or_token_is_refused_or_usable() {
    hold("credential");
}

#[test]
fn an_address_is_refused_or_has_one_full_form() {
    hold("address");
}

#[test]
fn a_table_leaves_out_no_file_that_an_expression_of_find_prints() {
    hold("find");
}

#[test]
fn an_archive_is_refused_or_stays_within_its_target_and_reads_back() {
    hold("archive");
}

#[test]
fn a_csi_handle_is_refused_or_survives_a_round_trip() {
    hold("csi");
}

#[test]
fn any_mount_table_and_serial_number_can_be_read() {
    hold("device");
}

#[test]
fn a_damaged_ledger_is_refused_or_read_completely() {
    hold("ledger");
}

#[test]
fn chunked_bodies_policies_and_locations_are_refused_or_kept() {
    hold("s3");
}

#[test]
fn a_hostile_hello_is_judged_by_what_it_says() {
    hold("hello");
}

#[test]
fn a_damaged_log_is_refused_or_ends_early_and_never_says_what_was_not_written() {
    hold("log");
}

#[test]
fn a_disk_with_a_damaged_segment_never_serves_what_was_not_put() {
    hold("segments");
}

#[test]
fn a_disk_with_a_damaged_checkpoint_never_serves_what_was_not_put() {
    hold("checkpoint");
}

#[test]
fn a_stranger_takes_nothing_from_a_datanode() {
    hold("requests");
}

#[test]
fn a_hostile_snapshot_is_refused_or_reads_back_as_it_was_taken() {
    hold("snapshot");
}

#[test]
fn a_damaged_superblock_is_refused_or_reads_back_as_it_was_taken() {
    hold("superblock");
}

#[test]
fn a_damaged_backup_or_roster_is_refused_or_reads_back() {
    hold("backup");
}

#[test]
fn no_client_breaks_a_table() {
    hold("table");
}

#[test]
fn no_command_breaks_the_volume_manager() {
    hold("volmgr");
}

#[test]
fn every_target_is_run_here() {
    let source = include_str!("corpus.rs");
    let missing = TARGETS.iter().find(|target| !source.contains(&format!("hold(\"{}\")", target.name)));
    assert!(missing.is_none_or(|target| panic!("{} has no test here", target.name)));
}

#[test]
fn every_request_of_a_hostile_kernel_is_answered_once() {
    hold("fuse");
}

#[test]
fn an_nbd_client_stays_within_its_export() {
    hold("nbd");
}

#[test]
fn accepted_mount_options_mean_the_same_to_a_worker() {
    hold("options");
}

#[test]
fn a_frame_of_a_chunk_yields_its_recorded_length_or_an_error() {
    hold("chunk");
}

#[test]
fn an_entry_of_the_disk_cache_stays_within_its_segment() {
    hold("cache");
}
