//! The limits of a secure cluster.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::Admin;
use holdfast_proto::control::Role;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{AccessKey, ViewerGrant};
use holdfast_security::{Credential, Keyring};
use holdfast_tests::posix::Aligned;
use holdfast_tests::{Claim, Cluster, Room, claims, sharing};
use tokio::runtime::Runtime;

use super::{call_many, expect_health};
use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => tokens_paths_and_authorities_reach_their_limits,
    60 => a_small_read_fetches_one_page_or_one_frame,
];

pub(super) const LONG_CLAIMS: &[Claim] =
    &claims![600 => a_cluster_takes_4096_s3_keys, 3600 => a_cluster_takes_65536_credentials];

const DAY: Duration = Duration::from_secs(86_400);

fn secure_cluster(arguments: &[&str]) -> (Cluster, Site) {
    let small = ["--secure", "--metanodes", "1", "--datanodes", "3", "--code", "2+1"];
    let mut cluster = Cluster::prepare(&[&small, arguments].concat());
    cluster.set_one_process();
    cluster.up();
    let site = Site::of(&cluster);
    (cluster, site)
}

fn call_admin<F>(cluster: &Cluster, count: usize, call: impl Fn(Arc<Admin>, usize) -> F + Send + Sync + 'static)
where
    F: Future<Output = ()> + Send,
{
    let (runtime, credential) = (Runtime::new().unwrap(), Credential::read(&cluster.admin_credential().unwrap()));
    let keyring = Keyring::from(credential.unwrap());
    let admin = Arc::new(runtime.block_on(Admin::connect(&cluster.ready().volmgr, &keyring)).unwrap());
    call_many(&runtime, count, move |number| call(Arc::clone(&admin), number));
}

fn tokens_paths_and_authorities_reach_their_limits(_: &mut Room) {
    let (cluster, site) = secure_cluster(&[]);
    // The nodes have joined with some.
    call_admin(&cluster, 1020, |admin, _| async move {
        admin.create_token(&[Role::Datanode], 1, DAY, 30 * DAY).await.unwrap();
    });
    site.fails("for _ in {1..5}; do holdfast security token; done", "at most 1024 unexpired join tokens");

    let path = format!("/{}", "文".repeat(85)).repeat(4);
    let longer = format!("{}/{}/x", &path[..768], "文".repeat(84) + "xx");
    site.ok(&format!("cd {}; mkdir -p .{path} .{longer}", cluster.mount().display()));
    site.ok(&format!("holdfast credential create deep --volume demo --directory {path}"));
    site.fails(&format!("holdfast credential create deeper --volume demo --directory {longer}"), "1,024 bytes");
    cluster.mount_with("demo", &["--credential", site.path().join("deep.pem").to_str().unwrap()]).unmount();

    site.ok("holdfast security rotate-ca; holdfast security rotate-ca");
    site.fails("holdfast security rotate-ca", "finish the earlier rotations");
    expect_health(&cluster);
}

fn a_cluster_takes_4096_s3_keys(_: &mut Room) {
    let (cluster, site) = secure_cluster(&[]);
    call_admin(&cluster, 4096, |admin, number| async move {
        let key = AccessKey { name: format!("key{number}"), buckets: "*".into(), ..Default::default() };
        // On a busy host, a volume manager may miss a ping. The key may exist then, and the count below decides.
        let mut is_repeated = false;
        while let Err(error) = admin.create_key(key.clone()).await {
            if !error.is_outage() {
                return assert!(is_repeated, "{error}");
            }
            is_repeated = true;
        }
    });
    site.fails("holdfast s3 key create surplus --buckets '*'", "S3 keys");
    assert_eq!(site.query("s3 key list", "length"), "4096");
    expect_health(&cluster);
}

fn a_cluster_takes_65536_credentials(_: &mut Room) {
    let (cluster, site) = secure_cluster(&[]);
    let count = 65_536 - site.query("credential list", "length").parse::<usize>().unwrap();
    call_admin(&cluster, count, |admin, number| async move {
        admin.create_credential(&format!("viewer{number}"), Grant::Viewer(ViewerGrant {}), 365 * DAY).await.unwrap();
    });
    site.ok("holdfast credential revoke viewer0");
    site.fails("holdfast credential create surplus --viewer", "credentials");
    assert_eq!(site.query("credential list", "length"), "65536");
    expect_health(&cluster);
}

fn a_small_read_fetches_one_page_or_one_frame(room: &mut Room) {
    let key = room.local_directory().join("master.key");
    holdfast_tests::Run::holdfast().args(["key", "generate"]).arg(&key).ok();
    let (cluster, site) = secure_cluster(&["--master-key-command", &format!("cat {}", key.display())]);
    let admin = cluster.admin_credential().unwrap();
    let mount = |name| cluster.mount_with(name, &["--credential", admin.to_str().unwrap()]);
    for (name, flags, unit_bytes) in
        [("plain", "", 4), ("encrypted", "--encrypt", 16), ("packed", "--compression zstd", 64)]
    {
        site.ok(&format!("holdfast volume create {name} --code 2+1 {flags}"));
        let writer = mount(name);
        site.ok(&format!("head -c 3M /dev/urandom | base64 > {}/file", writer.point().display()));
        writer.unmount();
        let reader = mount(name);
        let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(reader.point().join("file")).unwrap();
        let fetch = |step: u64| {
            let fetched = || sharing::bytes(reader.point(), r#"layer="shards",operation="read""#);
            let before = fetched();
            file.read_exact_at(Aligned::zeroed(4096).bytes(), step * (68 << 10)).unwrap();
            fetched() - before
        };
        // A busy machine makes some reads ask further datanodes. Frames are not aligned to pages, and compression shortens them.
        // A flush ends a frame early.
        let mut fetched = [40, 7, 54, 21, 33].map(fetch);
        fetched.sort_unstable();
        let [least, _, median, ..] = fetched;
        assert!(least <= (unit_bytes + 8) << 10 && median >= unit_bytes << 9, "{name}: {fetched:?} bytes were fetched");
        drop(file);
        reader.unmount();
    }
}
