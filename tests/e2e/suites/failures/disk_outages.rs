//! A disk that is missing, unusable or hung costs only itself, is named in `status`, and returns without a restart.

use std::path::PathBuf;

use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, variables};

use crate::site::{Process, Site};

const CLAIMS: &[Claim] = &claims![
    300 => a_bad_directory_at_boot_costs_only_itself,
    180 => recovery_keeps_and_reports_what_it_cannot_read,
];
/// The suite `disk_errors` has a slow disk in its short form.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => hung_disks_leave_service_and_return,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, variables::short_or_long(&[], LONG_CLAIMS)].concat()
}

const AS_SERVICE: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups ./holdfast";
const HOST: &str = r#"
volmgr = { dir = "volmgr", listen = "127.0.0.1:7400" }
metanode = { dir = "meta", listen = "127.0.0.1:7401" }
datanode = [
    { dir = "one", listen = "127.0.0.1:7402", disks = ["bare"] },
    { dir = "two", listen = "127.0.0.1:7403", disks = ["good", "gone", "readonly", "denied", "frozen"] },
]"#;

/// A directory that was moved to a file system of its own, which a test may freeze.
struct OwnDisk(PathBuf);

impl OwnDisk {
    fn at(site: &Site, directory: PathBuf) -> Self {
        site.ok(&format!(
            "at='{}'; truncate -s 4G image; mkfs.ext4 -q -O ^has_journal -T largefile4 image
            mv $at saved; mkdir $at; mount -o loop image $at; rmdir $at/lost+found; cp -a saved/. $at; rm -r saved image",
            directory.display()
        ));
        Self(directory)
    }

    fn freeze(&self) -> Frozen<'_> {
        // On a plain directory, fsfreeze would freeze the file system around it.
        Run::new("mountpoint").arg(&self.0).ok();
        Run::new("fsfreeze").arg("--freeze").arg(&self.0).ok();
        Frozen(self)
    }
}

impl Drop for OwnDisk {
    fn drop(&mut self) {
        let _ = Run::new("umount").arg("--lazy").arg(&self.0).end();
    }
}

/// Thaws when it is dropped. Until then, processes that wait for the disk cannot be killed.
struct Frozen<'a>(&'a OwnDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = Run::new("fsfreeze").arg("--unfreeze").arg(&self.0.0).end();
    }
}

/// Waits until `status` satisfies a jq condition, whatever its exit code.
#[track_caller]
fn wait_for_status(site: &Site, condition: &str) {
    let holds = || site.ok(&format!("holdfast status --json | jq '{condition}' || true")).trim() == "true";
    let found = wait::until(seconds(90), || holds().then_some(()));
    assert!(found.is_some(), "{condition}\n{}", site.ok("holdfast status 2>&1 || true"));
}

#[track_caller]
fn wait_for_problem(site: &Site, kind: &str, pattern: &str) {
    wait_for_status(site, &format!(r#"any(.problems[]; .kind == "{kind}" and (.text | test("{pattern}")))"#));
}

fn serve(site: &Site) -> Process {
    site.spawn(&format!("{AS_SERVICE} serve --config host.toml"))
}

fn a_bad_directory_at_boot_costs_only_itself(_: &mut Room) {
    let site = Site::at("127.0.0.1:7400", "none".into());
    let in_service = |count: u32| {
        wait_for_status(
            &site,
            &format!(r#"[.nodes[].disks[] | select(.state == "healthy" and .path)] | length == {count}"#),
        );
    };
    site.ok(&format!(
        "chown 65534 .; install $(command -v holdfast) .; echo '{HOST}' > host.toml; {AS_SERVICE} format --open --config host.toml"
    ));
    let [hanging, _readonly] = ["frozen", "readonly"].map(|name| OwnDisk::at(&site, site.path().join(name)));
    let host = serve(&site);
    host.wait_for_line("metanode ready");
    in_service(6);
    let locations = || site.query("disk list", ".[] | [.id, .host, .path, .device, .serial]");
    let (located, device) = (locations(), site.ok("findmnt -no SOURCE readonly"));
    assert!(
        located.contains(&format!(r#""127.0.0.1","{}/readonly","{}""#, site.path().display(), device.trim())),
        "{located}"
    );
    assert!(host.stop());

    site.ok("for it in bare gone meta; do mv $it $it.away; done; mkdir bare; install -d -o 65534 meta
        mount -o remount,ro readonly; chmod 0 denied");
    let booting = hanging.freeze();
    // In this order, a failure thaws the disk before it waits for the process.
    let (host, frozen) = (serve(&site), booting);
    wait_for_problem(
        &site,
        "away_disk",
        "/readonly, device /dev/loop.*Read-only file system.*holdfast disk replace [0-9]* --dir /.* --disk /.*/readonly",
    );
    wait_for_problem(&site, "away_disk", "/denied.*Permission denied");
    wait_for_problem(&site, "away_disk", "/bare,.*is not formatted");
    in_service(1);
    assert_eq!(locations(), located);
    if variables::short_or_long(false, true) {
        wait_for_problem(&site, "hung_disk", "/frozen");
    }

    // Only an empty directory can be replaced, so nothing was written in place of the disks.
    site.ok("test ! -e gone; for it in bare gone meta; do mv -T $it.away $it; done
        mount -o remount,rw readonly; chmod 755 denied");
    drop(frozen);
    in_service(6);
    host.wait_for_line("metanode ready");

    // A role also returns after it has lost its directory while serving.
    site.ok("mv one one.away");
    host.wait_for_line("the datanode in one has stopped");
    in_service(5);
    site.ok("mv one.away one");
    in_service(6);

    let frozen = hanging.freeze();
    site.ok(&format!("kill {}", host.pid()));
    // The kernel keeps the stuck threads until the thaw, but the main thread exits.
    let state = || std::fs::read_to_string(format!("/proc/{}/status", host.pid())).unwrap();
    wait::for_state("the host has stopped", seconds(60), || state().contains("(zombie)"));
    drop(frozen);
    assert!(host.stop());

    let volmgr = site.spawn(&format!("{AS_SERVICE} volmgr serve --config host.toml"));
    volmgr.wait_for_line("ready");
    assert_eq!(locations(), located, "without any datanode");
}

fn hung_disks_leave_service_and_return(_: &mut Room) {
    let mut cluster = Cluster::start(&["--code", "2+1", "--datanodes", "3", "--volmgrs", "3"]);
    let site = Site::of(&cluster);
    cluster.stop();
    let own = |role| [0, 1, 2].map(|index| OwnDisk::at(&site, cluster.role_directory(role, index)));
    let (metanodes, volmgrs) = (own("metanode"), own("volmgr"));
    let data = OwnDisk::at(&site, cluster.role_directory("datanode", 0).join("disk"));
    cluster.up();
    let (site, mount) = (Site::of(&cluster), cluster.mount());
    let write = |name: &str| site.ok(&format!("dd if=source of='{}/{name}' bs=1M conv=fsync", mount.display()));
    site.ok("head -c 1M /dev/urandom > source; holdfast volume create doomed --code 2+1");
    write("before");
    wait_for_status(&site, r#".state == "healthy""#);
    let leader = |role: &str, command, filter| {
        let address = site.query(command, filter);
        let mut of_role = cluster.ready().processes.iter().filter(|it| it.role == role);
        of_role.position(|it| it.address == address).unwrap_or_else(|| panic!("no {role} at {address}"))
    };
    let metanode =
        leader("metanode", "volume show demo", ".leader_node as $it | .metanodes[] | select(.node == $it).address");
    let volmgr = leader("volmgr", "volmgr list", r#".[] | select(.part == "leader").address"#);

    let frozen = [&data, &metanodes[metanode], &volmgrs[volmgr]].map(OwnDisk::freeze);
    write("during");
    wait_for_problem(&site, "hung_disk", "/data-1/disk, device /dev/loop.*holdfast disk replace");
    wait_for_problem(&site, "hung_log_disk", "device /dev/loop.*holdfast metanode replace");
    wait_for_problem(&site, "hung_log_disk", "device /dev/loop.*holdfast volmgr replace");
    wait_for_status(&site, r#"all(.problems[]; .kind | test("cut_off|silent|no_leader") | not)"#);
    site.ok("holdfast volume delete doomed --yes");
    write("without");

    drop(frozen);
    wait_for_status(&site, r#".state == "healthy" and all(.nodes[]; .alive) and (.volumes | length == 1)"#);
    site.ok(&format!("holdfast fsck demo --verify-data; for it in '{}'/*; do cmp source $it; done", mount.display()));
    cluster.stop();
}

fn recovery_keeps_and_reports_what_it_cannot_read(_: &mut Room) {
    let mut cluster = Cluster::start(&["--code", "2+1", "--datanodes", "3", "--metanodes", "1"]);
    let (site, data) = (Site::of(&cluster), cluster.data());
    let in_data = |line: &str| site.ok(&format!("cd '{}'; {line}", data.display()));
    site.ok(&format!("dd if=/dev/urandom of='{}/file' bs=1M count=2 conv=fsync", cluster.mount().display()));
    cluster.stop();
    let kept = in_data("ls data-2/disk/bulk-*.seg");
    in_data(
        "for it in data-[12]/disk/bulk-*.seg; do dd if=/dev/zero of=$it bs=8K count=1 conv=notrunc; done
        rm data-2/disk/checkpoint; cd meta-1/consensus; echo x > log/saved.log; mkdir snapshots/old",
    );
    cluster.up();
    let site = Site::of(&cluster);
    wait_for_problem(&site, "unreadable_segments", kept.trim());
    wait_for_problem(&site, "unknown_files", "log/saved.log.*snapshots/old");
    // Two shards of three are needed, so the first disk's header has been restored.
    site.ok(&format!("cat '{}/file' > /dev/null", cluster.mount().display()));
    in_data(&format!("rm -r meta-1/consensus/log/saved.log meta-1/consensus/snapshots/old {kept}"));
    wait_for_status(&site, r#"all(.problems[]; .kind | test("unreadable_segments|unknown_files") | not)"#);
}
