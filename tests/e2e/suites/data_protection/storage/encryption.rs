//! Encryption at rest: the bytes on disks, wrong and missing master keys, and rotation.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use holdfast_tests::health::{holds_data, is_whole, number_of, shards_on, status_of};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Mounted, Room, Run, claims, tree};

use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    240 => a_known_text_is_on_no_disk_and_in_no_cache_or_export,
    240 => three_volume_managers_rotate_the_master_key_once_all_have_it,
];
pub(super) const LONG_CLAIMS: &[Claim] = &claims![
    240 => without_the_master_key_only_new_mounts_fail_and_healing_goes_on,
];

/// Starts a cluster whose volume `demo` is encrypted. In the site's directory, `key` is the master key, and `demo` the mount.
/// `SITE` in an option stands for that directory.
pub(super) fn start_encrypted(options: &[&str]) -> (Cluster, Site) {
    let mut site = Site::at("", "admin.pem".into());
    site.ok("holdfast key generate key");
    let options = Vec::from_iter(options.iter().map(|it| it.replace("SITE", site.path().to_str().unwrap())));
    let all = options.iter().map(String::as_str).chain(["--encrypt", "--code=2+1"]);
    let cluster = Cluster::start(&Vec::from_iter(all));
    site.volmgr.clone_from(&cluster.ready().volmgr);
    symlink(cluster.admin_credential().unwrap(), site.path().join("admin.pem")).unwrap();
    symlink(cluster.mount(), site.path().join("demo")).unwrap();
    site.ok("seq 300000 > numbers; dd if=numbers of=demo/numbers bs=1M conv=fsync; mkdir point");
    (cluster, site)
}

/// `credential` is a file in the site's directory.
pub(super) fn mount(cluster: &Cluster, site: &Site, volume: &str, credential: &str, options: &str) -> Mounted {
    cluster.mount_with(volume, &["-o", &format!("{options},credential={}", site.path().join(credential).display())])
}

/// Reads through a new mount, which has to fetch the key.
fn assert_readable(cluster: &Cluster, site: &Site, credential: &str) {
    let mounted = mount(cluster, site, "demo", credential, "ro");
    site.ok(&format!("cmp numbers '{}/numbers'", mounted.point().display()));
    mounted.unmount();
}

fn restart_volmgrs(cluster: &Cluster, count: u64) {
    for (index, pid) in Vec::from_iter((0..count).map(|index| (index, cluster.kill("volmgr", index)))) {
        cluster.wait_for_another("volmgr", index, pid, seconds(60));
    }
}

fn wait_for_key_problems(cluster: &Cluster, grades: &[&str]) {
    wait::for_state(&format!("the problems with keys are {grades:?}"), seconds(60), || {
        let status = status_of(cluster);
        let problems = status["problems"].as_array().unwrap().iter().filter(|it| it["kind"] == "master_key_missing");
        problems.map(|problem| &problem["grade"]).eq(grades.iter().copied())
    });
}

fn files_with(text: &str, place: &Path) -> String {
    let ended = Run::new("grep").args(["-rlF", "--", text]).arg(place).env("LC_ALL", "C").end();
    assert!(matches!(ended.status.and_then(|status| status.code()), Some(0 | 1)), "{}", ended.describe());
    ended.stdout
}

fn has_inline_chunks(site: &Site, path: &Path) -> bool {
    site.query(&format!("info '{}'", path.display()), "any(.[0].chunks[]; .is_inline)").parse().unwrap()
}

fn syncs_inline(site: &Site, mount: &Path) -> bool {
    let path = mount.join("probe");
    site.ok(&format!("dd if=numbers of='{}' bs=10 count=2 oflag=dsync", path.display()));
    has_inline_chunks(site, &path)
}

/// Writes `text-of-VOLUME` in large and in small synced writes, and reads it into a cache, whose directory is returned.
fn write_and_cache(cluster: &Cluster, site: &Site, volume: &str) -> PathBuf {
    let cache = site.path().join(format!("cache-{volume}"));
    let options = format!("inline,cache_dir={},cache_size=256M", cache.display());
    let writer = mount(cluster, site, volume, "admin.pem", &options);
    wait::for_state("a record goes inline", seconds(60), || syncs_inline(site, writer.point()));
    site.ok(&format!(
        "seq -f 'text-of-{volume} %g' 100000 > text; cp text '{0}/large'; dd if=text of='{0}/log' bs=200 count=30 oflag=dsync",
        writer.point().display()
    ));
    writer.unmount();
    let reader = mount(cluster, site, volume, "admin.pem", &options);
    site.ok(&format!(
        "holdfast warmup '{0}'; cmp text '{0}/large'; cmp -n 6000 text '{0}/log'",
        reader.point().display()
    ));
    reader.unmount();
    let cached_bytes: u64 =
        tree::files_below(&cache).iter().map(|file| cache.join(file).metadata().unwrap().len()).sum();
    assert!(cached_bytes > 1 << 20, "{cached_bytes}");
    cache
}

fn a_known_text_is_on_no_disk_and_in_no_cache_or_export(_: &mut Room) {
    let (mut cluster, site) = start_encrypted(&["--master-key-file=SITE/key", "--datanodes=3"]);
    site.ok("for name in vault copy; do holdfast volume create $name --code 2+1 --encrypt; done
             holdfast volume create plain --code 2+1");
    site.fails("holdfast replication create vault plain", "--allow-unencrypted");
    let cache = write_and_cache(&cluster, &site, "vault");
    site.ok("holdfast volume export-metadata vault export; holdfast volume import-metadata vault export --yes
             holdfast replication create vault copy; holdfast replication run vault --once");
    let copy = mount(&cluster, &site, "copy", "admin.pem", "ro");
    site.ok(&format!("cmp text '{}/large'", copy.point().display()));
    copy.unmount();
    assert!(!syncs_inline(&site, &cluster.mount()), "an encrypted volume needs the option");
    let plain_cache = write_and_cache(&cluster, &site, "plain");
    // This much is spilled at once, together with the log.
    let vault = mount(&cluster, &site, "vault", "admin.pem", "inline");
    site.ok(&format!("dd if=numbers of='{}/more' bs=60k count=10 oflag=dsync", vault.point().display()));
    wait::for_state("sealed data is spilled", seconds(90), || !has_inline_chunks(&site, &vault.point().join("log")));
    site.ok(&format!("seq -f 'text-of-vault %g' 999 > text; cmp -n 6000 text '{}/log'", vault.point().display()));
    vault.unmount();
    cluster.kill_everything();

    for place in [cluster.data(), cache, site.path().join("export")] {
        assert_eq!(files_with("text-of-vault", &place), "");
    }
    assert_ne!(files_with("text-of-plain", &plain_cache), "");
    let found = files_with("text-of-plain", &cluster.data());
    assert!(found.contains("/meta-") && found.contains("/data-"), "{found}");
    let key = &fs::read_to_string(site.path().join("key")).unwrap()[..64];
    assert!(!cluster.said().contains(key) && files_with(key, &cluster.data()).is_empty());
}

fn without_the_master_key_only_new_mounts_fail_and_healing_goes_on(_: &mut Room) {
    let (cluster, site) = start_encrypted(&["--master-key-file=SITE/key", "--datanodes=4", "--metanodes=1"]);
    let index = (0..4).find(|index| shards_on(&cluster, *index).live_shards() > 0).unwrap();
    let lost = number_of(&cluster, index);
    site.ok("mv key kept");
    wait_for_key_problems(&cluster, &["danger"]);
    restart_volmgrs(&cluster, 1);
    cluster.wait_for_another("metanode", 0, cluster.kill("metanode", 0), seconds(60));
    wait_for_key_problems(&cluster, &["out_of_reach"]);
    for (change, reason) in [("true", "key: No such file"), ("holdfast key generate key", "provides a different key")] {
        site.ok(&format!("{change}; holdfast key status --reload | grep '{reason}'"));
        for command in ["mount $HOLDFAST_VOLMGR/demo point", "volume create new --code 2+1 --encrypt", "key rotate"] {
            site.fails(&format!("holdfast {command}"), reason);
        }
    }

    site.ok("echo more | tee -a numbers demo/numbers; sync demo/numbers");
    assert!(holds_data(&cluster, lost));
    cluster.destroy("datanode", index);
    wait::for_state("the node is removed", seconds(60), || {
        cluster.admin(&["node", "remove", &lost.to_string()]).status.is_some_and(|status| status.success())
    });
    wait::for_state("the shards are rebuilt", seconds(90), || {
        !holds_data(&cluster, lost) && is_whole(&status_of(&cluster))
    });
    site.ok("holdfast scrub start --wait; holdfast fsck demo --verify-data; mv kept key");
    wait_for_key_problems(&cluster, &[]);
    cluster.destroy("datanode", (index + 1) % 4);
    assert_readable(&cluster, &site, "admin.pem");
}

fn three_volume_managers_rotate_the_master_key_once_all_have_it(_: &mut Room) {
    // A volume manager prefers the file that is named after its listen address.
    let command = r"--master-key-command=cd SITE; cat key-$(grep -zA1 -e '^--listen' /proc/$PPID/cmdline | tail -zn1 | tr -d '\0') || cat key";
    let (cluster, site) = start_encrypted(&[command, "--volmgrs=3", "--datanodes=3", "--metanodes=1"]);
    let addresses = Vec::from_iter(site.volmgr.split(','));
    // From now on their arguments have their ports.
    restart_volmgrs(&cluster, 3);
    site.wait_for("key status", "all(.volmgrs[]; .keys != null)");
    let old = site.query("key status", ".keys[0].id");
    site.ok(&format!("cp key old; cp key key-{}; holdfast key generate --append key", addresses[2]));
    site.fails("holdfast key rotate", &format!("provides a different key: {old}"));
    site.ok("rm key-*");
    assert_eq!(site.query("key rotate", ".rotated_volumes_count, .unused_keys[]"), format!("1 {old}"));
    site.ok("holdfast key rotate | grep 'nothing to rotate'; holdfast audit | grep 'rotate to master key'");

    // Only the last one has the new key, so it has to lead, and the first one forwards.
    site.ok(&format!("tail -n 1 key > key-{}; mv old key", addresses[2]));
    restart_volmgrs(&cluster, 3);
    site.wait_for("key status", &format!("any(.volmgrs[]; .leader and .address == \"{}\")", addresses[2]));
    wait_for_key_problems(&cluster, &["mending"; 2]);
    site.ok("echo more | tee -a numbers demo/numbers; sync demo/numbers
             holdfast credential create reader --volume demo --read-only --out reader.pem
             holdfast credential create service --service 'de*' --out service.pem");
    for file in ["reader.pem", "service.pem"] {
        assert_readable(&cluster, &site, file);
    }
}
