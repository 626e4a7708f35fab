//! `make-golden NAME`: makes `tests/golden/NAME.tar.xz` and `NAME.manifest`, and the same in `features/`, with
//! `target/tests/holdfast` or `HOLDFAST_BIN`.

use anyhow::{Context, Result, ensure};
use holdfast_tests::hosts::Hosts;
use holdfast_tests::{Cluster, cluster, golden, namespace};

fn main() -> Result<()> {
    let name = std::env::args().nth(1).context("usage: make-golden NAME, the commit of the binary under test")?;
    let archive = golden::directory().join(format!("{name}.tar.xz"));
    ensure!(!archive.exists(), "{} is there already; a golden directory is never made again", archive.display());
    namespace::enter()?;
    let made =
        make(&archive, &golden::directory().join(format!("{name}.manifest"))).and_then(|()| make_features(&name));
    cluster::remove_directory(&cluster::room_directory());
    made?;
    println!("{}: {} bytes", archive.display(), archive.metadata()?.len());
    Ok(())
}

fn make(archive: &std::path::Path, manifest: &std::path::Path) -> Result<()> {
    let mut cluster = Cluster::start(&[]);
    // The small overwrites are meant for the datanodes.
    let filling = cluster.mount_with("demo", &["-o", "noinline"]);
    golden::fill(filling.point());
    filling.unmount();
    // An orderly stop, so that the index has checkpoints; then a death, so that the log has an end to find.
    cluster.stop();
    cluster.up();
    golden::add_shared_and_inline(&cluster.mount());
    std::fs::write(manifest, golden::describe(&cluster.mount())).context("cannot write the manifest")?;
    let orphan = golden::leave_orphan(&cluster.mount());
    cluster.kill_everything();
    drop(orphan);
    golden::pack(&cluster.data(), archive);
    Ok(())
}

fn make_features(name: &str) -> Result<()> {
    let (mut hosts, stem) = (Hosts::new(1), golden::features_directory().join(name));
    let host = hosts.host(1);
    let description = golden::run_script(host, &golden::features_directory(), "fill");
    golden::pack(&host.path(golden::HOST_DATA), &stem.with_extension("tar.xz"));
    std::fs::write(stem.with_extension("manifest"), description).context("cannot write the manifest")
}
