//! The NBD gateway with real clients, crashes, takeovers and invalid requests.

mod harness;
mod outages;

use std::fs;
use std::io::Write as _;
use std::net::TcpListener;

use holdfast_tests::forgetful::power::Loss;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, claims, processes};
use libc::{EINVAL, EIO, ENOSPC, EPERM};
use nix::sys::signal::Signal;

use self::harness::{Client, FLUSH, FUA, READ, TRIM, WRITE, WRITE_ZEROES, header};
use crate::site::{Process, Site};

const CLAIMS: &[Claim] = &claims![
    120 => images_are_created_listed_resized_and_deleted,
    120 => qemu_img_and_nbdcopy_copy_an_image_that_the_mount_sees,
    180 => fio_verifies_random_and_large_writes,
    120 => trim_zeroes_and_block_status_follow_each_block_size,
    180 => ext4_is_clean_after_its_server_was_killed,
    120 => a_second_writer_is_refused_and_a_takeover_fences_the_first,
    120 => invalid_requests_change_nothing,
    120 => a_full_quota_refuses_writes_until_a_trim,
    120 => modes_refuse_writes_and_a_snapshot_is_exported_for_reading,
    120 => a_host_with_only_a_gateway_waits_for_its_image_and_has_metrics,
    120 => a_host_flushes_its_gateway_before_its_roles_stop,
    180 => flushed_and_fua_writes_survive_a_power_failure,
    180 => a_secure_cluster_requires_client_certificates_and_applies_credentials,
];
/// The short form also has block status, a takeover and random writes.
const LONG_CLAIMS: &[Claim] = &claims![
    120 => a_sparse_copy_includes_scattered_and_unflushed_writes,
    120 => a_frozen_server_changes_nothing_after_a_takeover,
    120 => a_deep_queue_and_a_thousand_connections_use_bounded_memory,
];

pub(crate) fn claims() -> Vec<Claim> {
    [outages::CLAIMS, short_or_long(&[], LONG_CLAIMS), CLAIMS, short_or_long(&[], outages::LONG_CLAIMS)].concat()
}

fn images_are_created_listed_resized_and_deleted(room: &mut Room) {
    let site = Site::with_image(room, "demo/new/dir/a");
    for (line, message) in [
        ("create demo/new/dir/a --size 4K", "File exists"),
        ("create demo/new/dir/b --size 4K --block-size 8K", "multiple of the block size"),
        ("create demo/new/dir/b --size 1M --block-size 128K", "must be 4K"),
        ("create demo/new/dir/b --size 15E", "too large"),
        ("create demo/../b --size 4K", "must not contain"),
        ("resize demo/new/dir/a --size 1M", "--shrink"),
        ("delete demo/new/dir/a", "--yes"),
        ("delete demo/new --yes", "not a regular file"),
    ] {
        site.fails(&format!("holdfast image {line}"), message);
    }
    assert_eq!(site.info("demo/new/dir")["size_bytes"], 64 << 20);
    site.ok("holdfast image resize demo/new/dir/a --size 1T; holdfast image resize demo/new/dir/a --size 1M --shrink");
    assert_eq!(fs::metadata(room.cluster().mount().join("new/dir/a")).unwrap().len(), 1 << 20);
    site.ok("holdfast image delete demo/new/dir/a --yes");
    assert_eq!(site.ok("holdfast image list demo/new/dir --json"), "[]\n");
}

fn qemu_img_and_nbdcopy_copy_an_image_that_the_mount_sees(room: &mut Room) {
    let site = Site::with_image(room, "'demo/a b&c'");
    let (server, mount) = (site.serve("'demo/a b&c' --socket s --shared"), room.cluster().mount());
    let (uri, mount) = (server.uri(), mount.display());
    site.ok(&format!(
        "truncate -s 64M one two
        dd if=/dev/urandom of=one bs=1000001 seek=3 count=20 conv=notrunc
        dd if=/dev/urandom of=two bs=1M seek=12 count=20 conv=notrunc
        qemu-img convert -n -f raw -O raw one '{uri}'; qemu-img compare one '{uri}'
        nbdcopy '{uri}' back; cmp one back
        nbdcopy two '{uri}'; cmp two '{mount}/a b&c'
        qemu-img convert -O qcow2 '{uri}' two.qcow2; qemu-img compare two two.qcow2"
    ));
    assert!(server.stop());
    assert_eq!(site.info("'demo/a b&c'")["used_bytes"], 20 << 20);
}

fn fio_verifies_random_and_large_writes(room: &mut Room) {
    let site = Site::with_image(room, "demo/fio");
    for job in
        ["randwrite --bsrange=512-64k --size=16M --iodepth=32 --fsync=64", "write --bs=32M --size=64M --iodepth=2"]
    {
        // The second server has an empty cache.
        for only in [0, 1] {
            let server = site.serve("demo/fio --listen 127.0.0.1:0 --insecure --memory 32M");
            let verify = format!("--verify=crc32c --verify_fatal=1 --verify_only={only}");
            let report = site.ok(&format!("fio --name=job --ioengine=nbd --uri={} {verify} --rw={job}", server.uri()));
            assert!(report.contains("READ:") && server.stop(), "{report}");
        }
    }
}

fn trim_zeroes_and_block_status_follow_each_block_size(room: &mut Room) {
    let site = Site::of(room.cluster());
    for block in [4_u32, 8, 16, 32, 64].map(|kib| kib << 10) {
        site.ok(&format!("holdfast image create demo/b{block} --size {} --block-size {block}", 8 * block));
        let (server, unit) = (site.serve(&format!("demo/b{block} --socket s")), block as usize);
        let (mut client, mut expected) = (server.connect(), vec![7; 6 * unit + 1]);
        assert_eq!(client.write(0, 0, &expected), 0);
        assert_eq!(client.call(TRIM, 1, 2 * block), 0);
        assert_eq!(client.call(WRITE_ZEROES, (4 * block - 1).into(), block + 2), 0);
        expected[unit..2 * unit].fill(0);
        expected[4 * unit - 1..=5 * unit].fill(0);
        expected.resize(8 * unit, 0);
        assert!(client.read(0, 8 * block) == expected);
        drop(client);
        let holes = format!("jq -c 'map(select(.type == 3) | [.offset, .length] | map(. / {block}))'");
        assert_eq!(site.ok(&format!("nbdinfo --map --json {} | {holes}", server.uri())), "[[1,1],[4,1],[7,1]]\n");
        assert!(site.ok(&format!("nbdinfo {}", server.uri())).contains(&format!("block_size_preferred: {block}")));
        assert!(server.stop());
    }
}

fn a_sparse_copy_includes_scattered_and_unflushed_writes(room: &mut Room) {
    let site = Site::with_image(room, "demo/sparse");
    let server = site.serve("demo/sparse --socket s --shared");
    let (mut client, mut expected, uri) = (server.connect(), vec![0; 64 << 20], server.uri());
    for at in (4095..6 << 20).step_by(12_289) {
        assert_eq!(client.write(0, at as u64, b"xy"), 0);
        expected[at..at + 2].copy_from_slice(b"xy");
    }
    site.ok(&format!("nbdcopy {uri} one; qemu-img convert {uri} two; cmp one two"));
    assert!(fs::read(site.path().join("one")).unwrap() == expected && server.stop());
}

/// Makes the export the file `fuse/disk`, which passes fsync on as a flush. This needs no NBD driver in the kernel.
fn attach(site: &Site, server: &Process) -> Process {
    let bridge = site.spawn(&format!("nbdfuse fuse/disk {}", server.uri()));
    wait::for_state("nbdfuse has mounted", seconds(60), || site.path().join("fuse/disk").exists());
    bridge
}

fn ext4_is_clean_after_its_server_was_killed(room: &mut Room) {
    let site = Site::with_image(room, "demo/ext4");
    site.ok("mkdir fuse mnt; head -c 4M /dev/urandom > kept");
    let server = site.serve("demo/ext4 --socket s");
    let bridge = attach(&site, &server);
    site.ok("mkfs.ext4 -q -b 4096 fuse/disk; mount -o loop,discard fuse/disk mnt; cp kept mnt; sync -f mnt");
    let round =
        "mkdir mnt/$i; head -c 300K kept | split -b 10K - mnt/$i/; rm -rf mnt/$((i - 5)); sync -f mnt; echo round $i";
    let load = site.spawn(&format!("sh -ec 'i=0; while i=$((i + 1)); do {round}; done'"));
    load.wait_for_line("round 12");
    drop((server, bridge));
    wait::for_state("the load has failed", seconds(60), || processes::has_ended(load.pid()));
    site.ok("umount mnt; umount -l fuse");

    let server = site.serve("demo/ext4 --socket s --force");
    let _bridge = attach(&site, &server);
    assert!(site.ok("dumpe2fs -h fuse/disk").contains("needs_recovery"));
    // Mounting replays the journal; e2fsck may repair nothing.
    site.ok("mount -o loop fuse/disk mnt; cmp kept mnt/kept; umount mnt; e2fsck -fn fuse/disk; umount -l fuse");
}

fn assert_fenced(site: &Site, server: Process, mut client: Client) {
    server.wait_for_line("the export has failed");
    for command in [FLUSH, READ, TRIM, WRITE_ZEROES, FLUSH] {
        assert_eq!(client.call(command, 0, if command == FLUSH { 0 } else { 4096 }), EIO);
    }
    assert_eq!(client.write(0, 0, b"bad"), EIO);
    drop(client);
    site.fails(&format!("qemu-img info {}", server.uri()), "session was closed");
    assert!(!server.stop());
}

fn a_second_writer_is_refused_and_a_takeover_fences_the_first(room: &mut Room) {
    let (site, mount) = (Site::with_image(room, "demo/taken"), room.cluster().mount());
    let first = site.serve("demo/taken --socket a");
    let mut old = first.connect();
    site.fails(&format!("qemu-img info {}", first.uri()), "another client");
    for line in
        ["nbd serve demo/taken --socket b", "image resize demo/taken --size 1G", "image delete demo/taken --yes"]
    {
        site.fails(&format!("holdfast {line}"), &format!("(pid {})", first.pid()));
    }
    site.fails(&format!("qemu-io -f raw -c 'write 0 512' {}/taken", mount.display()), "lock");
    // None of these may fence it.
    site.fails("holdfast nbd serve demo/taken --socket a --force", "in use");
    site.fails("holdfast nbd serve demo/taken demo/missing --socket b --force", "No such file");
    site.ok(&format!("cp -a {0}/taken {0}/copy; holdfast image release demo/copy --yes", mount.display()));
    assert_eq!(old.write(FUA, 0, b"old"), 0);

    let second = site.serve("demo/taken --socket b --force");
    assert_eq!(old.write(FUA, 0, b"bad"), EIO);
    assert_fenced(&site, first, old);
    assert_eq!(site.info("demo/taken")["state"], "exported");
    assert!(second.refuses_reconnection());
    second.wait_for_line("restart it");
    assert_eq!(site.ok(&format!("nbdcopy {} back; head -c 3 back", second.uri())), "old");
    assert!(second.stop());
    let third = site.serve("demo/taken --socket b");
    assert!(third.refuses_reconnection() && third.stop());
}

fn a_frozen_server_changes_nothing_after_a_takeover(room: &mut Room) {
    let site = Site::with_image(room, "demo/frozen");
    let first = site.serve("demo/frozen --socket a");
    let mut old = first.connect();
    assert_eq!(old.write(0, 0, b"old"), 0);
    processes::signal(first.pid(), Signal::SIGSTOP);
    wait::for_state("it is frozen", seconds(30), || processes::state(first.pid()) == Some('T'));

    let second = site.serve("demo/frozen --socket b --force");
    site.ok(&format!("printf new > new; nbdcopy --flush new {}", second.uri()));
    old.0.write_all(&header(TRIM, 0, 4096).repeat(3)).unwrap();
    processes::signal(first.pid(), Signal::SIGCONT);
    assert_eq!([old.reply(), old.reply(), old.reply()], [EIO; 3]);
    assert_fenced(&site, first, old);
    assert!(second.stop());
    assert!(fs::read(room.cluster().mount().join("frozen")).unwrap().starts_with(b"new"));
}

fn invalid_requests_change_nothing(room: &mut Room) {
    let (site, end) = (Site::with_image(room, "demo/bad"), 64 << 20);
    site.fails("touch file; holdfast nbd serve demo/bad --socket file", "not a socket");
    let server = site.serve("demo/bad --socket s");
    for input in [&b"GET / HTTP/1.1\r\n"[..], &[0; 20], b"\0\0\0\x03IHAVEOPT\0\0\0\x07\xff\xff\xff\xff"] {
        assert!(server.dial().is_closed_after(input));
    }
    assert!(server.connect().is_closed_after(&[1; 28]));
    assert!(server.connect().is_closed_after(&header(WRITE, 0, u32::MAX)));
    server.connect().0.write_all(&[header(WRITE, 0, 4096), vec![1; 4095]].concat()).unwrap();
    site.fails("qemu-img info nbd+unix:///../fio?socket=s", "no such export");
    let mut client = server.connect();
    for (command, offset, length_bytes) in
        [(READ, end, 1), (READ, 0, 33 << 20), (READ, 0, 0), (TRIM, u64::MAX, 2), (7, 0, 1), (99, 0, 1)]
    {
        assert_eq!(client.call(command, offset, length_bytes), EINVAL);
    }
    assert_eq!([client.write(0, end - 1, b"xx"), client.write(1 << 31, 0, b"xx")], [ENOSPC, EINVAL]);

    let reader = site.serve("demo/bad --socket r --read-only");
    let (mut one, mut two) = (reader.connect(), reader.connect());
    assert_eq!([one.write(0, 0, b"x"), two.call(TRIM, 0, 4096), one.call(WRITE_ZEROES, 0, 1)], [EPERM; 3]);
    assert_eq!(site.info("demo/bad")["used_bytes"], 0);
    assert_eq!((client.write(0, end - 1, b"x"), two.read(end - 2, 2)), (0, b"\0x".to_vec()));
    assert!(server.stop() && reader.stop());
}

fn a_full_quota_refuses_writes_until_a_trim(room: &mut Room) {
    room.cluster().admin_ok(&["volume", "create", "small", "--quota", "1M"]);
    let site = Site::with_image(room, "small/disk");
    let (server, data) = (site.serve("small/disk --socket s"), vec![1; 1 << 20]);
    let mut client = server.connect();
    assert_eq!([client.write(0, 0, &data), client.write(0, 1 << 20, &data), client.call(FLUSH, 0, 0)], [0, ENOSPC, 0]);
    assert_eq!([client.call(TRIM, 0, 1 << 20), client.write(FUA, 1 << 20, &data)], [0, 0]);
    assert!(server.stop());
}

fn modes_refuse_writes_and_a_snapshot_is_exported_for_reading(room: &mut Room) {
    room.cluster().admin_ok(&["volume", "create", "ruled"]);
    let site = Site::with_image(room, "ruled/disk");
    let server = site.serve("ruled/disk --socket s");
    let mut client = server.connect();
    site.ok("holdfast image create ruled/unused --size 4K; holdfast quota set ruled --size 4K");
    assert_eq!([client.write(0, 1 << 20, &[1; 8192]), client.write(0, 0, b"old")], [ENOSPC, 0]);
    for mode in ["append-only", "read-only"] {
        site.ok(&format!("holdfast volume set ruled --mode {mode}"));
        assert_eq!(
            [client.write(0, 0, b"new"), client.call(TRIM, 0, 4096), client.call(FLUSH, 0, 0)],
            [EPERM, EPERM, 0]
        );
    }
    site.fails("holdfast nbd serve ruled/unused --socket t", "read-only");
    site.ok("holdfast snapshot create ruled s; holdfast volume set ruled --mode read-write");
    assert_eq!(client.write(FUA, 0, b"new"), 0);
    let reader = site.serve("ruled/.snapshots/s/disk --socket r --read-only");
    assert_eq!(reader.connect().read(0, 3), b"old");
    assert!(reader.stop() && server.stop());
}

fn a_deep_queue_and_a_thousand_connections_use_bounded_memory(room: &mut Room) {
    let site = Site::with_image(room, "demo/memory");
    site.ok(&format!("head -c 64M /dev/urandom > {}/memory", room.cluster().mount().display()));
    let server = site.serve("demo/memory --socket s --read-only --memory 32M");
    let _idle: Vec<_> = (0..1000).map(|_| server.connect()).collect();
    let mut client = server.connect();
    client.0.write_all(&Vec::from_iter((0..512).flat_map(|at| header(READ, (at * 7 % 64) << 20, 1 << 20)))).unwrap();
    for _ in 0..512 {
        assert_eq!(client.reply(), 0);
        client.receive(1 << 20);
    }
    let peak_mib = processes::resident_bytes(server.pid()).map(|(one, other)| one.max(other) >> 20).unwrap();
    eprintln!("peak memory: {peak_mib} MiB");
    assert!(peak_mib < 300 && server.stop());
}

fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

fn a_host_with_only_a_gateway_waits_for_its_image_and_has_metrics(room: &mut Room) {
    let (site, metrics) = (Site::of(room.cluster()), free_address());
    let config = format!("metrics = '{metrics}'\nopen_metrics = true\n[[nbd]]\nimages = ['demo/late']\nsocket = 's'\n");
    fs::write(site.path().join("c"), config).unwrap();
    for (added, message) in [
        ("readonly = true", "unknown field"),
        ("listen = '127.0.0.1:0'", "either"),
        ("tls_client_ca = 'ca'", "tls_cert"),
        ("[[nbd]]\nimages = ['demo/x']\nsocket = 's'", "used twice"),
    ] {
        site.fails(&format!("echo \"{added}\" | cat c - > bad; holdfast serve --config bad --check-config"), message);
    }
    site.ok("holdfast format --config c; holdfast serve --config c --check-config");
    let (host, scrape) = (site.spawn("holdfast serve --config c --json"), format!("curl -s {metrics}/metrics"));
    host.wait_for_line("No such file");
    assert!(site.ok(&scrape).contains(r#"holdfast_nbd_up{image="demo/late"} 0"#));
    site.ok("holdfast image create demo/late --size 1M");
    assert_eq!(host.connect().write(0, 0, b"abc"), 0);
    let measured = site.ok(&scrape);
    assert!(measured.contains(r#"holdfast_nbd_up{image="demo/late"} 1"#));
    assert!(measured.contains(r#"holdfast_nbd_request_bytes_total{image="demo/late",operation="write"} 3"#));
    assert!(host.stop());
}

fn a_host_flushes_its_gateway_before_its_roles_stop(_: &mut Room) {
    let site = Site::at(&free_address(), "none".into());
    let role = |section: &str, dir: &str| format!("{section}\ndir = '{dir}'\nlisten = '127.0.0.1:0'\n");
    let mut config = role("[volmgr]", "v").replace("127.0.0.1:0", &site.volmgr) + &role("[metanode]", "m");
    config.extend(["d", "e", "f"].map(|dir| role("[[datanode]]", dir) + &format!("disks = '{dir}.disk'\n")));
    fs::write(site.path().join("c"), config + "[[nbd]]\nimages = ['own/disk']\nsocket = 's'").unwrap();
    site.ok("holdfast format --open --config c");
    let (host, data) = (site.spawn("holdfast serve --config c --json"), vec![5; 1 << 20]);
    host.wait_for_line("no volume named own");
    site.ok("holdfast volume create own --code 2+1; holdfast image create own/disk --size 1M");
    let mut client = host.connect();
    assert_eq!(client.write(0, 0, &data), 0);
    assert!(host.stop());
    let host = site.spawn("holdfast serve --config c --json");
    assert!(host.connect().read(0, 1 << 20) == data && host.stop());
}

fn flushed_and_fua_writes_survive_a_power_failure(room: &mut Room) {
    room.drop_cluster();
    let mut cluster = Cluster::prepare(&[]);
    cluster.set_forgetful();
    cluster.up();
    let (mut site, data) = (Site::of(&cluster), vec![9; 1 << 20]);
    let servers = ["flush", "fua", "unused"].map(|name| {
        site.ok(&format!("holdfast image create demo/{name} --size 1M"));
        site.serve(&format!("demo/{name} --socket {name} --shared"))
    });
    let [mut writer, mut flusher, mut forced] = [0, 0, 1].map(|index| servers[index].connect());
    assert_eq!([writer.write(0, 0, &data), flusher.call(FLUSH, 0, 0), forced.write(FUA, 0, &data)], [0; 3]);
    drop(servers);
    cluster.fail_power(Loss::Everything);
    cluster.up();
    site.volmgr.clone_from(&cluster.ready().volmgr);
    for name in ["flush", "fua"] {
        assert!(fs::read(cluster.mount().join(name)).unwrap() == data, "{name}");
    }
    let states = || ["demo/fua", "demo/unused"].map(|image| site.info(image)["state"].take());
    wait::for_state("the sessions have expired", seconds(60), || states() == ["unclean", "idle"]);
    site.fails("holdfast nbd serve demo/fua --socket fua", "unflushed writes may be lost");
    site.ok("holdfast image release demo/fua --yes");
    let released = site.serve("demo/fua --socket fua");
    assert!(released.refuses_reconnection() && released.stop());
    assert!(site.serve("demo/fua demo/unused --socket fua").stop());
}

/// Directories in the layout of QEMU and libnbd. All trust the server, which trusts only the client in `good`.
const CERTIFICATES: &str = "
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    mkdir good foreign anonymous
    for ca in good foreign; do
        $new -subj /CN=ca -keyout $ca.key -out $ca.pem
        for end in server client; do
            $new -subj /CN=$end -CA $ca.pem -CAkey $ca.key -keyout $ca/$end-key.pem -out $ca/$end-cert.pem \
                -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
        done
    done
    for dir in good foreign anonymous; do cp good.pem $dir/ca-cert.pem; done";

fn a_secure_cluster_requires_client_certificates_and_applies_credentials(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--secure"]);
    let site = Site::of(&cluster);
    site.ok(CERTIFICATES);
    site.ok("holdfast image create demo/vms/disk --size 8M; head -c 8M /dev/urandom > data
        holdfast credential create vms --volume demo --directory /vms
        holdfast credential create reader --volume demo --read-only");
    site.fails("holdfast image create demo/other --size 4K --credential vms.pem", "allows only /vms");
    site.fails("holdfast image list demo --credential none", "requires a credential");
    site.fails("holdfast nbd serve demo/vms/disk --socket s --credential reader.pem", "read-only");
    site.fails(
        "env -u HOLDFAST_CREDENTIAL holdfast nbd serve demo/vms/disk --listen 127.0.0.1:0",
        "requires client certificates",
    );
    let plain = "demo/vms/disk --listen 127.0.0.1:0 --credential vms.pem";
    let tls = format!("{plain} --tls-cert good/server-cert.pem --tls-key good/server-key.pem");
    for arguments in [plain, &tls] {
        site.fails(&format!("holdfast nbd serve {arguments}"), "requires client certificates");
    }

    let server = site.serve(&format!("{tls} --tls-client-ca good.pem"));
    let uri = server.uri();
    site.fails(&format!("qemu-img info {}", uri.replace("nbds", "nbd")), "requires TLS");
    for (client, logged) in [("anonymous", "no certificates"), ("foreign", "invalid peer certificate")] {
        site.fails(&format!("nbdinfo {uri}?tls-certificates={client}"), "nbd_");
        server.wait_for_line(logged);
    }
    site.ok(&format!("nbdcopy data {uri}?tls-certificates=good; nbdcopy {uri}?tls-certificates=good - | cmp - data"));
    let exempt = site.serve(&format!("{plain} --insecure --force"));
    server.wait_for_line("the export has failed");
    let reader = site.serve("demo/vms/disk --socket s --read-only --credential reader.pem");
    for credential in ["vms", "reader"] {
        assert_eq!(site.info(&format!("demo/vms --credential {credential}.pem"))["state"], "exported");
    }
    site.ok(&format!("qemu-img compare data {}; qemu-img compare data {}", exempt.uri(), reader.uri()));
    site.ok("holdfast credential revoke vms");
    exempt.wait_for_line("the export has failed");
}
