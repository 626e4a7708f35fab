//! A gateway process, and a minimal client that sends exactly what a test tells it to.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Child;

use holdfast_tests::command::{holdfast_binary, tagged_command, wait_or_kill};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Cluster, Room, Run, processes};
use nix::sys::signal::Signal;
use serde_json::Value;

pub(super) const READ: u32 = 0;
pub(super) const WRITE: u32 = 1;
pub(super) const FLUSH: u32 = 3;
pub(super) const TRIM: u32 = 4;
pub(super) const WRITE_ZEROES: u32 = 6;
pub(super) const FUA: u32 = 1 << 16;

/// Runs commands against one cluster, in a directory whose path is short enough for sockets.
pub(super) struct Site {
    directory: tempfile::TempDir,
    pub(super) volmgr: String,
    credential: PathBuf,
}

impl Site {
    pub(super) fn at(volmgr: &str, credential: PathBuf) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), volmgr: volmgr.to_owned(), credential }
    }

    pub(super) fn of(cluster: &Cluster) -> Self {
        Self::at(&cluster.ready().volmgr, cluster.admin_credential().unwrap_or("none".into()))
    }

    /// On the shared cluster, with a new image of 64 MiB.
    pub(super) fn with_image(room: &mut Room, image: &str) -> Self {
        let site = Self::of(room.cluster());
        site.ok(&format!("holdfast image create {image} --size 64M"));
        site
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    fn script(&self, line: &str) -> String {
        let (binary, credential) = (holdfast_binary(), self.credential.display());
        let (directory, programs) = (self.path().display(), binary.parent().unwrap().display());
        let variables = format!("HOLDFAST_VOLMGR={} HOLDFAST_CREDENTIAL='{credential}'", self.volmgr);
        format!("set -e; cd '{directory}'; export PATH=\"{programs}:$PATH\" {variables}\n{line}")
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        Run::shell(&self.script(line)).limit(seconds(120)).ok()
    }

    #[track_caller]
    pub(super) fn fails(&self, line: &str, message: &str) {
        let ended = Run::shell(&self.script(line)).end();
        assert!(ended.status.is_some_and(|it| !it.success()) && ended.stderr.contains(message), "{}", ended.describe());
    }

    pub(super) fn info(&self, image: &str) -> Value {
        serde_json::from_str::<Value>(&self.ok(&format!("holdfast image list {image} --json"))).unwrap()[0].take()
    }

    pub(super) fn spawn(&self, line: &str) -> Process {
        let (file, output): (File, _) = tempfile::NamedTempFile::new_in(self.path()).unwrap().keep().unwrap();
        let mut command = tagged_command("sh", "nbd");
        command.args(["-c", &self.script(&format!("exec {line}"))]).stdout(file.try_clone().unwrap()).stderr(file);
        Process { child: command.spawn().unwrap(), output }
    }

    pub(super) fn serve(&self, arguments: &str) -> Process {
        let server = self.spawn(&format!("holdfast nbd serve --json {arguments}"));
        server.ready();
        server
    }
}

/// Killed when it is dropped.
pub(super) struct Process {
    child: Child,
    output: PathBuf,
}

impl Process {
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    #[track_caller]
    pub(super) fn wait_for_line(&self, part: &str) -> String {
        let output = || fs::read_to_string(&self.output).unwrap();
        let find = || output().split_inclusive('\n').find(|it| it.contains(part) && it.ends_with('\n')).map(Into::into);
        wait::until(seconds(60), || (processes::has_ended(self.pid()) || find().is_some()).then_some(()));
        find().unwrap_or_else(|| panic!("no '{part}' in:\n{}", output()))
    }

    pub(super) fn ready(&self) -> Value {
        serde_json::from_str(&self.wait_for_line(r#""role":"nbd""#)).unwrap()
    }

    pub(super) fn uri(&self) -> String {
        self.ready()["exports"][0]["uri"].as_str().unwrap().to_owned()
    }

    /// A connection on which the greeting has been read.
    pub(super) fn dial(&self) -> Client {
        let mut client = Client(UnixStream::connect(self.ready()["address"].as_str().unwrap()).unwrap());
        client.0.set_read_timeout(Some(seconds(60))).unwrap();
        assert!(client.receive(18).starts_with(b"NBDMAGICIHAVEOPT"));
        client
    }

    /// A connection to the default export.
    pub(super) fn connect(&self) -> Client {
        let mut client = self.dial();
        client.0.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0").unwrap();
        client.receive(10);
        client
    }

    /// Whether it exits with 0 after SIGTERM.
    pub(super) fn stop(mut self) -> bool {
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

/// `command` has the flags in its upper half.
pub(super) fn header(command: u32, offset: u64, length_bytes: u32) -> Vec<u8> {
    [&b"\x25\x60\x95\x13"[..], &command.to_be_bytes(), b"-cookie-", &offset.to_be_bytes(), &length_bytes.to_be_bytes()]
        .concat()
}

pub(super) struct Client(pub(super) UnixStream);

impl Client {
    pub(super) fn receive(&mut self, length_bytes: usize) -> Vec<u8> {
        let mut bytes = vec![0; length_bytes];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// The errno of the next reply.
    pub(super) fn reply(&mut self) -> i32 {
        let reply = self.receive(16);
        assert!(reply.starts_with(b"\x67\x44\x66\x98\0\0\0") && reply.ends_with(b"-cookie-"), "{reply:?}");
        reply[7].into()
    }

    pub(super) fn call(&mut self, command: u32, offset: u64, length_bytes: u32) -> i32 {
        self.0.write_all(&header(command, offset, length_bytes)).unwrap();
        self.reply()
    }

    pub(super) fn write(&mut self, flags: u32, offset: u64, data: &[u8]) -> i32 {
        self.0.write_all(&[&header(WRITE | flags, offset, data.len().try_into().unwrap()), data].concat()).unwrap();
        self.reply()
    }

    pub(super) fn read(&mut self, offset: u64, length_bytes: u32) -> Vec<u8> {
        assert_eq!(self.call(READ, offset, length_bytes), 0);
        self.receive(length_bytes as usize)
    }

    #[track_caller]
    pub(super) fn is_closed_after(&mut self, bytes: &[u8]) -> bool {
        self.0.write_all(bytes).unwrap();
        matches!(self.0.read(&mut [0]).map_err(|error| error.kind()), Ok(0) | Err(std::io::ErrorKind::ConnectionReset))
    }
}
