//! Shell commands and background processes that use one cluster. Several suites share this module.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;

use holdfast_tests::command::{holdfast_binary, tagged_command, wait_or_kill};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Cluster, Run, processes};
use nix::sys::signal::Signal;

/// Runs commands against one cluster, in a directory whose path is short enough for sockets.
pub(crate) struct Site {
    directory: tempfile::TempDir,
    pub(crate) volmgr: String,
    credential: PathBuf,
}

impl Site {
    pub(crate) fn at(volmgr: &str, credential: PathBuf) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), volmgr: volmgr.to_owned(), credential }
    }

    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self::at(&cluster.ready().volmgr, cluster.admin_credential().unwrap_or("none".into()))
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    fn script(&self, line: &str) -> String {
        let (binary, credential) = (holdfast_binary(), self.credential.display());
        let (directory, programs) = (self.path().display(), binary.parent().unwrap().display());
        let variables = format!("HOLDFAST_VOLMGR={} HOLDFAST_CREDENTIAL='{credential}'", self.volmgr);
        format!(
            "set -e; cd '{directory}'; export PATH=\"{programs}:$PATH\" HOLDFAST_DEDUPE_DIR=\"$PWD\" {variables}\n{line}"
        )
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        Run::shell(&self.script(line)).ok()
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, message: &str) {
        let ended = Run::shell(&self.script(line)).end();
        assert!(ended.status.is_some_and(|it| !it.success()) && ended.stderr.contains(message), "{}", ended.describe());
    }

    /// The JSON of a command through a jq filter, on one line.
    #[track_caller]
    pub(crate) fn query(&self, command: &str, filter: &str) -> String {
        self.ok(&format!("holdfast {command} --json > answer; jq -rc '{filter}' answer")).trim().replace('\n', " ")
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, command: &str, condition: &str) {
        if wait::until(seconds(60), || (self.query(command, condition) == "true").then_some(())).is_none() {
            let seen = self.ok("jq -c . answer | cut -c -4000; holdfast status 2>&1 || true");
            panic!("waited 60 s in vain: {condition}\n{seen}");
        }
    }

    pub(crate) fn spawn(&self, line: &str) -> Process {
        let (file, output): (File, _) = tempfile::NamedTempFile::new_in(self.path()).unwrap().keep().unwrap();
        let mut command = tagged_command("sh", "site");
        command.args(["-c", &self.script(&format!("exec {line}"))]).stdout(file.try_clone().unwrap()).stderr(file);
        Process { child: command.spawn().unwrap(), output }
    }
}

/// Killed when it is dropped.
pub(crate) struct Process {
    child: Child,
    output: PathBuf,
}

impl Process {
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    /// Waits for its end. `None` if a signal caused that.
    #[track_caller]
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        wait_or_kill(&mut self.child, seconds(120)).expect("it ends").code()
    }

    #[track_caller]
    pub(crate) fn wait_for_line(&self, part: &str) -> String {
        let output = || self.output();
        let find = || output().split_inclusive('\n').find(|it| it.contains(part) && it.ends_with('\n')).map(Into::into);
        wait::until(seconds(60), || (processes::has_ended(self.pid()) || find().is_some()).then_some(()));
        find().unwrap_or_else(|| panic!("no '{part}' in:\n{}", output()))
    }

    /// Whether it exits with 0 after SIGTERM.
    pub(crate) fn stop(mut self) -> bool {
        processes::signal(self.pid(), Signal::SIGTERM);
        wait_or_kill(&mut self.child, seconds(40)).unwrap().success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.output).unwrap_or_default());
        }
    }
}
