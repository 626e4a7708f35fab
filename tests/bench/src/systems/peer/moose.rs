//! MooseFS: a master and three chunk servers, each with a copy of every file.

use std::fs;
use std::path::Path;

use super::{ADDRESS, Recipe, START_TIMEOUT};
use crate::command::{install, run};
use crate::host::wait_for;

const COPIES: u16 = 3;
const FIRST_PORT: u16 = 9521;

pub(super) const RECIPE: Recipe = Recipe {
    name: "moose",
    install: || install(&["moosefs-master", "moosefs-chunkserver", "moosefs-client"]),
    start,
    mount,
};

fn start(work: &Path) -> anyhow::Result<()> {
    let master = work.join("master");
    fs::create_dir(&master)?;
    fs::write(master.join("metadata.mfs"), "MFSM NEW")?;
    fs::write(master.join("exports"), "* / rw,alldirs,admin,maproot=0:0\n")?;
    serve("mfsmaster", &master, &format!("EXPORTS_FILENAME = {}/exports\n", master.display()))?;
    for index in 0..COPIES {
        let server = work.join(format!("server{index}"));
        fs::create_dir_all(server.join("disk"))?;
        fs::write(server.join("disks"), format!("{}/disk\n", server.display()))?;
        let (path, port) = (server.display(), FIRST_PORT + index);
        let own = format!("HDD_CONF_FILENAME = {path}/disks\nMASTER_HOST = {ADDRESS}\nCSSERV_LISTEN_PORT = {port}\n");
        serve("mfschunkserver", &server, &own)?;
    }
    Ok(())
}

fn serve(program: &str, directory: &Path, settings: &str) -> anyhow::Result<()> {
    let path = directory.display();
    let file = format!("{path}/settings");
    fs::write(&file, format!("WORKING_USER = root\nWORKING_GROUP = root\nDATA_PATH = {path}\n{settings}"))?;
    run(program, &["-c", &file, "start"]).map(drop)
}

/// Ends when a new file gets all its copies: the master does not wait for chunk servers that are still to come.
fn mount(point: &str) -> anyhow::Result<()> {
    run("mfsmount", &[point, "-H", ADDRESS])?;
    run("mfssetgoal", &[&COPIES.to_string(), point])?;
    let probe = format!("{point}/probe");
    wait_for("the chunk servers", START_TIMEOUT, || {
        let is_written = fs::write(&probe, "probe").is_ok();
        let copies_count = run("mfsfileinfo", &[&probe])?.matches("copy ").count();
        fs::remove_file(&probe)?;
        Ok(is_written && copies_count == usize::from(COPIES))
    })
}
