//! A gateway process, and a minimal client that sends exactly what a test tells it to.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use holdfast_tests::Room;
use holdfast_tests::wait::seconds;
use serde_json::Value;

use crate::site::{Process, Site};

pub(super) const READ: u32 = 0;
pub(super) const WRITE: u32 = 1;
pub(super) const FLUSH: u32 = 3;
pub(super) const TRIM: u32 = 4;
pub(super) const WRITE_ZEROES: u32 = 6;
pub(super) const FUA: u32 = 1 << 16;
/// The client's flags, and `NBD_OPT_EXPORT_NAME` with the empty name.
const DEFAULT_EXPORT: &[u8] = b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0";

impl Site {
    /// On the shared cluster, with a new image of 64 MiB.
    pub(super) fn with_image(room: &mut Room, image: &str) -> Self {
        let site = Self::of(room.cluster());
        site.ok(&format!("holdfast image create {image} --size 64M"));
        site
    }

    pub(super) fn info(&self, image: &str) -> Value {
        serde_json::from_str::<Value>(&self.ok(&format!("holdfast image list {image} --json"))).unwrap()[0].take()
    }

    pub(super) fn serve(&self, arguments: &str) -> Process {
        let server = self.spawn(&format!("holdfast nbd serve --json {arguments}"));
        server.ready();
        server
    }
}

impl Process {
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

    /// Whether the default export refuses this process.
    pub(super) fn refuses_reconnection(&self) -> bool {
        self.dial().is_closed_after(DEFAULT_EXPORT)
    }

    /// A connection to the default export.
    pub(super) fn connect(&self) -> Client {
        let mut client = self.dial();
        client.0.write_all(DEFAULT_EXPORT).unwrap();
        client.receive(10);
        client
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
