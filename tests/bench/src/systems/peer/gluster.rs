//! GlusterFS, disperse 6 redundancy 2.

use std::path::Path;

use super::{ADDRESS, Recipe, START_TIMEOUT};
use crate::command::{install, run};
use crate::host::wait_for;

const VOLUME: &str = "bench";
const BRICKS: usize = 6;

pub(super) const RECIPE: Recipe =
    Recipe { name: "gluster", install: || install(&["glusterfs-server", "glusterfs-client"]), start, mount };

fn start(work: &Path) -> anyhow::Result<()> {
    for directory in ["/run", "/var/lib/glusterd", "/var/log/glusterfs"] {
        run("mount", &["-t", "tmpfs", "tmpfs", directory])?;
    }
    run("glusterd", &[])?;
    wait_for("glusterd", START_TIMEOUT, || Ok(gluster(&["pool", "list"]).is_ok()))?;
    create_volume(work)
}

fn create_volume(work: &Path) -> anyhow::Result<()> {
    let bricks = work.join("bricks");
    let bricks: Vec<String> = (0..BRICKS).map(|index| format!("{ADDRESS}:{}/{index}", bricks.display())).collect();
    let count = BRICKS.to_string();
    let mut arguments = vec!["volume", "create", VOLUME, "disperse", &count, "redundancy", "2"];
    arguments.extend(bricks.iter().map(String::as_str));
    // Without it, Gluster refuses six bricks on one host, and bricks on the root file system.
    arguments.push("force");
    std::fs::create_dir(work.join("bricks"))?;
    gluster(&arguments)?;
    gluster(&["volume", "start", VOLUME])?;
    wait_for("the bricks", START_TIMEOUT, || {
        let status = gluster(&["volume", "status", VOLUME, "--xml"])?;
        // One line a brick and more for the self-heal daemon; "1" is up.
        Ok(status.matches("<status>1</status>").count() >= BRICKS)
    })
}

fn gluster(arguments: &[&str]) -> anyhow::Result<String> {
    let mut all = vec!["--mode=script"];
    all.extend(arguments);
    run("gluster", &all)
}

fn mount(point: &str) -> anyhow::Result<()> {
    run("mount", &["-t", "glusterfs", &format!("{ADDRESS}:/{VOLUME}"), point]).map(drop)
}
