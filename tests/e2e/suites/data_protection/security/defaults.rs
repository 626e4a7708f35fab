//! A cluster is secure without an option, and its owner needs no further step.

use super::*;
use holdfast_client::{FileSystem, MountConfig};
use holdfast_tests::command::holdfast_binary;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => only_the_owner_and_root_find_the_credential,
    180 => an_open_directory_is_secured_at_its_next_start_unless_it_is_declared_open,
    120 => a_credential_that_was_found_protects_ports_like_a_named_one,
    120 => up_enrolls_its_removed_node_again,
];

fn only_the_owner_and_root_find_the_credential(room: &mut Room) {
    // The program may lie where other users cannot reach it, so they run it through a descriptor.
    let script = r#"exec 9< "$PROGRAM"; chmod 777 .
        as() { setpriv --reuid "$1" --regid "$1" --clear-groups env -i /proc/self/fd/9 "${@:2}"; }
        setpriv --reuid 7 --regid 7 --clear-groups env -i /proc/self/fd/9 up --no-mount --json $OPTIONS > ready &
        trap "kill $!; wait" EXIT
        until [ -s ready ]; do kill -0 $!; sleep 0.1; done
        cd /
        as 7 snapshot create demo own; as 0 snapshot create demo root
        if as 8 volume delete demo --yes --force; then exit 1; fi"#;
    let run = shell(&room.local_directory(), script).env("PROGRAM", holdfast_binary());
    let ended = run.env("OPTIONS", SMALL.join(" ")).end();
    assert!(ended.status.is_some_and(|it| it.success()), "{}", ended.describe());
    assert!(ended.stderr.contains("requires a credential"), "{}", ended.describe());

    let (runtime, config) =
        (tokio::runtime::Runtime::new().unwrap(), MountConfig::new(&room.cluster().ready().volmgr, "demo"));
    let library = runtime.block_on(FileSystem::mount(config.unwrap())).unwrap();
    assert!(
        room.cluster()
            .admin_json(&words("client list demo --json"))
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["credential"] == "admin")
    );
    runtime.block_on(library.shutdown()).unwrap();
}

fn an_open_directory_is_secured_at_its_next_start_unless_it_is_declared_open(_: &mut Room) {
    let mut cluster = Cluster::start(&[&SMALL[..], &["--open", "--volmgrs", "3"]].concat());
    write_synced(&cluster.mount().join("file"), &[7; 1 << 20]).unwrap();
    let restart = |cluster: &mut Cluster, arguments: &[&str]| {
        cluster.stop();
        cluster.set_arguments(arguments);
        cluster.up();
        let status = cluster.admin(&["status", "--json"]).json();
        let is_reported = status["problems"].as_array().unwrap().iter().any(|it| it["kind"] == "open_cluster");
        (status["security"]["mode"].as_str().unwrap().to_owned(), is_reported)
    };
    assert_eq!(restart(&mut cluster, &[]), ("open".to_owned(), false));
    // As an earlier release has left it.
    (0..3).for_each(|index| fs::remove_file(cluster.role_directory("volmgr", index).join("open")).unwrap());
    assert_eq!(restart(&mut cluster, &["--metrics", "0.0.0.0:0"]), ("open".to_owned(), true));
    assert_eq!(restart(&mut cluster, &[]), ("required".to_owned(), false));
    refused(&run_as(&cluster, "none", "volume list"), "requires a credential");
    assert!(fs::read(cluster.mount_again("demo").point().join("file")).unwrap() == [7; 1 << 20]);
}

fn a_credential_that_was_found_protects_ports_like_a_named_one(_: &mut Room) {
    let mut hosts = holdfast_tests::hosts::Hosts::new(1);
    let host = hosts.host(1);
    host.ok("./holdfast install --prefix /usr");
    host.refuses("holdfast up --dir refused --no-mount --s3 10.0.0.1:9000", "--insecure");
    host.ok(&format!(
        "holdfast up --mount /mnt/demo --json {} > ready 2> said &
        until [ -s ready ]; do kill -0 $!; sleep 0.1; done
        mkdir /mnt/measured; holdfast mount 127.0.0.1/demo /mnt/measured -o metrics=127.0.0.1:7410
        holdfast credential create scraper --viewer",
        SMALL.join(" ")
    ));
    host.refuses("holdfast s3 serve --listen 10.0.0.1:9000", "requires HTTPS");
    host.refuses("curl -fsS --noproxy '*' http://127.0.0.1:7410/metrics", "403");
    let scrape = "curl -fsS --noproxy '*' --cacert scraper.pem --cert scraper.pem --connect-to ::127.0.0.1:7410 https://client.holdfast/metrics";
    host.ok(scrape);
    host.ok("holdfast credential revoke scraper");
    wait::for_state("the mount knows of the revocation", seconds(60), || host.run(scrape).stderr.contains("403"));
    host.ok("umount /mnt/measured");
}

fn up_enrolls_its_removed_node_again(_: &mut Room) {
    let mut cluster = Cluster::start(&[&SMALL[..2], &["--datanodes", "3", "--code", "1+1"]].concat());
    let file = cluster.role_directory("datanode", 0).join("node.pem");
    let claims = || std::sync::Arc::clone(holdfast_security::Credential::read(&file).unwrap().claims());
    let first = claims();
    processes::signal(cluster.pid("datanode", 0).unwrap(), nix::sys::signal::Signal::SIGSTOP);
    let remove = format!("node remove {}", first.node().unwrap().node);
    wait::for_state("it is removed", seconds(60), || cluster.admin(&words(&remove)).status.unwrap().success());
    refused(&run_as(&cluster, file.to_str().unwrap(), "volume list"), "was revoked");
    cluster.kill("datanode", 0);
    cluster.stop();
    cluster.up();
    assert!(claims().id != first.id && claims().name == first.name);
}
