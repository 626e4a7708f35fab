//! A node that joins a running cluster.

use super::{Cluster, NEXT_PART, die_with_parent};
use crate::command::{Run, holdfast_binary, tagged_command, wait_or_kill};
use std::ffi::OsString;
use std::process::{Child, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// It is killed when this is dropped.
pub struct Added(Child);

impl Added {
    #[track_caller]
    fn datanode(cluster: &Cluster) -> Self {
        let disk = [OsString::from("--disk"), place(cluster).into()];
        Self::start(cluster, "datanode", &disk, &disk)
    }

    #[track_caller]
    fn volmgr(cluster: &Cluster) -> Self {
        Self::start(cluster, "volmgr", &["--join".into()], &[])
    }

    #[track_caller]
    fn start(cluster: &Cluster, role: &str, format: &[OsString], serve: &[OsString]) -> Self {
        Self::start_on(cluster, "127.0.0.1", role, format, serve)
    }

    #[track_caller]
    fn start_on(cluster: &Cluster, host: &str, role: &str, format: &[OsString], serve: &[OsString]) -> Self {
        let directory = place(cluster);
        Run::holdfast().args([role, "format", "--dir"]).arg(&directory).args(format).ok();
        if cluster.admin_credential().is_some() {
            let token = cluster.admin_json(&["security", "token", "--roles", role, "--json"]);
            let join = Run::holdfast().args(["security", "join", "--volmgr", &cluster.ready().volmgr, "--dir"]);
            join.arg(&directory).env("HOLDFAST_JOIN_TOKEN", token["token"].as_str().expect("it prints a token")).ok();
        }
        let mut command = tagged_command(holdfast_binary(), &cluster.part);
        command.args([role, "serve", "--dir"]).arg(&directory).args(serve);
        command.args(["--listen", &format!("{host}:0"), "--volmgr", &cluster.ready().volmgr]).stdout(Stdio::null());
        die_with_parent(&mut command);
        Self(command.spawn().expect("holdfast can be started"))
    }
}

impl Cluster {
    /// Starts one datanode more, which `up` knows nothing of.
    ///
    /// # Panics
    /// If it cannot be formatted or started.
    #[track_caller]
    #[must_use]
    pub fn add_datanode(&self) -> Added {
        Added::datanode(self)
    }

    /// Starts one metanode more.
    ///
    /// # Panics
    /// If it cannot be formatted or started.
    #[track_caller]
    #[must_use]
    pub fn add_metanode(&self) -> Added {
        Added::start(self, "metanode", &[], &[])
    }

    /// As [`Self::add_metanode`], on another loopback address.
    #[track_caller]
    #[must_use]
    pub fn add_metanode_on(&self, host: &str) -> Added {
        Added::start_on(self, host, "metanode", &[], &[])
    }

    /// Starts one more volume manager, which waits to be made a member.
    ///
    /// # Panics
    /// If it cannot be formatted or started.
    #[track_caller]
    #[must_use]
    pub fn add_volmgr(&self) -> Added {
        Added::volmgr(self)
    }
}

/// A directory that nobody has used.
fn place(cluster: &Cluster) -> std::path::PathBuf {
    cluster.root().join(format!("added-{}", NEXT_PART.fetch_add(1, Ordering::Relaxed)))
}

impl Drop for Added {
    fn drop(&mut self) {
        wait_or_kill(&mut self.0, Duration::ZERO);
    }
}
