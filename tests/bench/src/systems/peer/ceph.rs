//! CephFS through ceph-fuse: a monitor, a manager, a metadata server and six BlueStore OSDs on sparse files.
//! File data has the code 4+2, and metadata has three copies.

use std::fs;
use std::path::Path;

use super::{ADDRESS, Recipe, START_TIMEOUT};
use crate::command::{install, run, shell};
use crate::host::wait_for;

const PACKAGES: [&str; 7] = ["ceph-mon", "ceph-mgr", "ceph-osd", "ceph-mds", "ceph-common", "ceph-fuse", "attr"];
const OSDS: usize = 6;
const OSD_BYTES: u64 = 16 << 30;
/// The cluster is alone in its namespaces, so any id will do.
const CLUSTER_ID: &str = "00000000-0000-4000-8000-000000000001";
/// Placement groups of each pool.
const METADATA_GROUPS: u64 = 16;
const BACKTRACE_GROUPS: u64 = 8;
const DATA_GROUPS: u64 = 32;
const DATA_POOL: &str = "data";

pub(super) const RECIPE: Recipe = Recipe { name: "ceph", install: || install(&PACKAGES), start, mount };

fn start(work: &Path) -> anyhow::Result<()> {
    // All of Ceph's programs find the configuration there. The mounts are private to this namespace.
    for directory in ["/run", "/etc/ceph"] {
        run("mount", &["-t", "tmpfs", "tmpfs", directory])?;
    }
    fs::write("/etc/ceph/ceph.conf", configuration(work))?;
    shell(work, &start_daemons())?;
    await_status("osd", &format!("{OSDS} osds: {OSDS} up"))?;
    shell(work, &create_file_system())?;
    await_status("mds", "up:active")?;
    wait_for("Ceph's placement groups", START_TIMEOUT, || {
        let status: serde_json::Value = serde_json::from_str(&run("ceph", &["status", "--format=json"])?)?;
        let groups = &status["pgmap"];
        let first = &groups["pgs_by_state"][0];
        let has_all_pools = groups["num_pgs"].as_u64() >= Some(METADATA_GROUPS + BACKTRACE_GROUPS + DATA_GROUPS);
        Ok(has_all_pools && first["state_name"] == "active+clean" && first["count"] == groups["num_pgs"])
    })
}

/// Virtual disks often claim to rotate, so the settings for SSDs are enforced.
fn configuration(work: &Path) -> String {
    let work = work.display();
    format!(
        "[global]
fsid = {CLUSTER_ID}
mon_host = [v2:{ADDRESS}:3300]
public_network = {ADDRESS}/24
keyring = {work}/keyring
run_dir = /run
log_file = {work}/$name.log
mon_cluster_log_file = {work}/cluster.log
crash_dir = {work}
mon_data = {work}/$name
mgr_data = {work}/$name
mds_data = {work}/$name
osd_data = {work}/$name
mon_data_avail_crit = 1
osd_crush_chooseleaf_type = 0
osd_pool_default_pg_autoscale_mode = off
osd_memory_target = 1G
osd_op_num_shards = 8
osd_op_num_threads_per_shard = 2
bluestore_block_size = {OSD_BYTES}
bluestore_debug_enforce_settings = ssd
"
    )
}

fn start_daemons() -> String {
    format!(
        r#"key() {{ ceph-authtool keyring --gen-key -n "$@"; }}
        ceph-authtool --create-keyring keyring
        key mon. --cap mon 'allow *'
        for name in client.admin mgr.a mds.a $(seq -f osd.%g 0 {last}); do
            key $name --cap mon 'allow *' --cap mgr 'allow *' --cap osd 'allow *' --cap mds 'allow *'
            mkdir $name
        done
        monmaptool --create --fsid {CLUSTER_ID} --addv a '[v2:{ADDRESS}:3300]' monmap
        ceph-mon -i a --mkfs --monmap monmap --keyring keyring
        daemon() {{ "$@" > daemon.log 2>&1 || {{ cat daemon.log; false; }}; }}
        daemon ceph-mon -i a
        daemon ceph-mgr -i a
        for index in $(seq 0 {last}); do
            uuid=$(cat /proc/sys/kernel/random/uuid)
            ceph osd new $uuid $index
            ceph-osd -i $index --no-mon-config --mkfs --osd-uuid $uuid
            daemon ceph-osd -i $index
        done
        daemon ceph-mds -i a"#,
        last = OSDS - 1
    )
}

/// The first data pool of a file system holds only backtraces, and should be replicated.
fn create_file_system() -> String {
    format!(
        "ceph osd erasure-code-profile set code k=4 m=2 crush-failure-domain=osd
        ceph osd pool create metadata {METADATA_GROUPS} {METADATA_GROUPS} replicated
        ceph osd pool create backtraces {BACKTRACE_GROUPS} {BACKTRACE_GROUPS} replicated
        ceph osd pool create {DATA_POOL} {DATA_GROUPS} {DATA_GROUPS} erasure code
        ceph osd pool set {DATA_POOL} allow_ec_overwrites true
        ceph fs new bench metadata backtraces
        ceph fs add_data_pool bench {DATA_POOL}"
    )
}

fn await_status(kind: &str, text: &str) -> anyhow::Result<()> {
    let what = format!("{text:?} from 'ceph {kind} stat'");
    wait_for(&what, START_TIMEOUT, || Ok(run("ceph", &[kind, "stat"])?.contains(text)))
}

fn mount(point: &str) -> anyhow::Result<()> {
    run("ceph-fuse", &[point])?;
    run("setfattr", &["-n", "ceph.dir.layout.pool", "-v", DATA_POOL, point]).map(drop)
}
