//! Exports whose sessions end while their servers live.

use std::io::{Read as _, Write as _};

use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Room, claims, processes};
use nix::sys::signal::Signal::{self, SIGCONT, SIGSTOP};

use super::assert_fenced;
use super::harness::{FLUSH, FUA, WRITE, header};
use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    240 => an_export_resumes_after_an_outage_unless_writes_were_lost_or_its_image_was_used,
    120 => an_evicted_export_does_not_resume,
];

pub(super) const LONG_CLAIMS: &[Claim] = &claims![240 => requests_wait_through_an_outage_of_more_than_a_minute];

fn signal_all(pids: &[u32], signal: Signal) {
    assert!(pids.iter().all(|pid| processes::signal(*pid, signal)));
    let has_reacted = |pid: &u32| (processes::state(*pid) == Some('T')) == (signal == SIGSTOP);
    for_state("the signal has arrived", seconds(30), || pids.iter().all(has_reacted));
}

fn an_export_resumes_after_an_outage_unless_writes_were_lost_or_its_image_was_used(room: &mut Room) {
    let site = Site::of(room.cluster());
    site.ok("holdfast volume create paused --session-limit 11s");
    let exports = ["idle", "left", "lost", "taken", "modified", "resized", "deleted"].map(|name| {
        site.ok(&format!("holdfast image create paused/{name} --size 4M"));
        let server = site.serve(&format!("paused/{name} --socket {name}"));
        let mut client = server.connect();
        assert_eq!(client.write(FUA, 0, b"old"), 0);
        (server, client)
    });
    // This volume keeps the session, suspended.
    site.ok("holdfast volume create kept; holdfast image create kept/listed --size 4M");
    let listed = site.serve("kept/listed --socket listed");
    let (mut listed_client, unflushed) = (listed.connect(), vec![1; 128 << 10]);
    assert_eq!(listed_client.write(FUA, 0, b"old"), 0);
    let servers = Vec::from_iter(exports.iter().map(|(server, _)| server.pid()).chain([listed.pid()]));
    let [(idle, mut client), (left, leaving), mut lost, superseded @ ..] = exports;
    let datanodes = Vec::from_iter((0..6).map(|index| room.cluster().pid("datanode", index).unwrap()));
    signal_all(&datanodes, SIGSTOP);
    assert_eq!([lost.1.write(0, 0, &unflushed), listed_client.write(0, 0, &unflushed)], [0, 0]);
    signal_all(&servers, SIGSTOP);
    signal_all(&datanodes, SIGCONT);
    site.wait_for("client list paused", "length == 0");
    for_state("the session is suspended", seconds(60), || site.info("kept")["state"] == "unclean");
    site.fails("holdfast nbd serve kept/listed --socket standby", "unreachable");

    assert!(site.serve("paused/taken --socket other --force").stop());
    site.ok("holdfast image resize paused/resized --size 8M; holdfast image delete paused/deleted --yes
        mkdir m; holdfast mount $HOLDFAST_VOLMGR/paused m; echo new 1<> m/modified; holdfast umount m
        holdfast volume set paused --rename resumed; holdfast volume create paused");
    drop(leaving);
    client.0.write_all(&[&header(WRITE, 3, 3)[..], b"new"].concat()).unwrap();
    signal_all(&servers, SIGCONT);

    assert_eq!((client.reply(), client.write(FUA, 6, b"!"), client.read(0, 7)), (0, 0, b"oldnew!".to_vec()));
    assert_eq!((listed_client.call(FLUSH, 0, 0), listed_client.read(0, 128 << 10)), (0, unflushed));
    assert_eq!(site.info("kept")["state"], "exported");
    assert!(listed.stop());
    assert_eq!(left.connect().read(0, 3), b"old");
    assert!(left.stop());
    assert_fenced(&site, lost.0, lost.1);
    for ((server, client), reason) in superseded.into_iter().zip(["taken", "modified", "resized", "deleted"]) {
        server.wait_for_line(&format!("the image was {reason}"));
        assert_fenced(&site, server, client);
    }
    let states = ["idle", "left", "lost"].map(|name| site.info(&format!("resumed/{name}"))["state"].take());
    assert_eq!(states, ["exported", "idle", "unclean"]);
    site.ok("holdfast image release resumed/idle --yes");
    assert_fenced(&site, idle, client);
}

fn requests_wait_through_an_outage_of_more_than_a_minute(room: &mut Room) {
    let site = Site::with_image(room, "demo/hard");
    let server = site.serve("demo/hard --socket s");
    let mut client = server.connect();
    assert_eq!(client.write(FUA, 0, b"old"), 0);
    let metanodes = Vec::from_iter((0..3).map(|index| room.cluster().pid("metanode", index).unwrap()));
    signal_all(&metanodes, SIGSTOP);
    // Writes are acknowledged from memory until the lease has run out.
    client.0.set_read_timeout(Some(seconds(65))).unwrap();
    for_state("a write waits", seconds(120), || {
        client.0.write_all(&[&header(WRITE, 0, 3)[..], b"new"].concat()).unwrap();
        let mut reply = [0; 16];
        let is_waiting = client.0.read_exact(&mut reply).is_err();
        assert_eq!(reply[7], 0, "the errno of a write");
        is_waiting
    });
    signal_all(&metanodes, SIGCONT);
    assert_eq!((client.reply(), client.call(FLUSH, 0, 0), client.read(0, 3)), (0, 0, b"new".to_vec()));
    assert!(server.stop());
}

fn an_evicted_export_does_not_resume(room: &mut Room) {
    let site = Site::with_image(room, "demo/evicted");
    let server = site.serve("demo/evicted --socket s");
    let client = server.connect();
    site.ok("holdfast client evict demo $(holdfast client list demo | awk '/nbd:evicted/ { print $1 }')");
    let is_named = || site.ok("holdfast status || true").contains("holdfast image release demo/evicted");
    for_state("status names it", seconds(60), is_named);
    assert_fenced(&site, server, client);
}
