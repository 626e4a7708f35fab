//! A session without a kernel. Messages are written out as 32-bit words, from `linux/fuse.h` and not from the crate's structures.
#![cfg(target_endian = "little")]

use crate::LIMIT;
use bytes::Bytes;
use holdfast_fuse::answer::{Attributes, Entry, Listed, Listing, OpenFlags, Opened, Xattr};
use holdfast_fuse::request::{Create, GetXattr, Locking, Read, ReadDirectory, SetXattr, Write};
use holdfast_fuse::{
    Call, Capabilities, Errno, Handle, NodeId, Operations, Queue, Result, Session, Settings, Time, Work,
};
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

struct Pipe {
    requests: Mutex<Receiver<Vec<u8>>>,
    answers: Sender<Vec<u8>>,
    /// Address of the buffer that was filled last.
    filled: Arc<Mutex<usize>>,
}

impl Queue for Pipe {
    fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let Ok(request) = self.requests.lock().recv() else { return Ok(false) };
        buffer.extend(request);
        *self.filled.lock() = buffer.as_ptr().addr();
        Ok(true)
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        assert!(parts.len() <= 1024);
        self.answers.send(parts.iter().flat_map(|part| part.to_vec()).collect()).map_err(io::Error::other)
    }
}

/// Answers fixed things, each on a thread of its own, and tells what it was asked.
struct Probe(Sender<String>);

/// Has only the defaults.
struct Nothing;
impl Operations for Nothing {}

fn entry() -> Entry {
    let [atime, mtime, ctime, btime] = [-1, 2_000_000_003, 4_000_000_005, 6_000_000_007].map(Time::from_ns);
    let times =
        Attributes { atime, mtime, ctime, btime: Some(btime), validity: Duration::new(8, 9), ..Default::default() };
    let attributes = Attributes {
        inode: 10,
        size_bytes: 11,
        blocks: 12,
        mode: 13,
        nlink: 14,
        uid: 15,
        gid: 16,
        rdev: 0x0301_0204,
        preferred_io_bytes: 17,
        ..times
    };
    Entry { node: NodeId(18), generation: 19, validity: Duration::new(20, 21), attributes }
}

impl Probe {
    fn tell(&self, text: String) -> Result<()> {
        self.0.send(text).map_err(|_| Errno::EPIPE)
    }
}

impl Operations for Probe {
    fn init(&mut self, _: Capabilities) -> io::Result<Settings> {
        let capabilities = Capabilities::SETXATTR_EXT | Capabilities::HAS_EXPIRE_ONLY | Capabilities::HAS_RESEND;
        Ok(Settings { capabilities, ..Settings::default() })
    }

    fn spawn(&self, call: Call, work: Work) {
        match call.operation() {
            "unlink" => drop(work),
            "rmdir" => panic!("as a bug would"),
            _ => drop(thread::spawn(|| Nothing.spawn(call, work))),
        }
    }

    fn forget(&self, node: NodeId, lookups: u64) {
        self.tell(format!("forget {} {lookups}", node.0)).unwrap();
    }

    async fn lookup(&self, call: &Call, name: Bytes) -> Result<Entry> {
        assert!(name != "panic", "as a bug would");
        let others: Vec<_> = call.others().iter().map(Call::operation).collect();
        let (uid, gid) = call.ids().unwrap();
        self.tell(format!("{name:?} {} {uid} {gid} {} {others:?}", call.node().0, call.thread()))?;
        Ok(entry())
    }

    async fn getattr(&self, _: &Call, _: Option<Handle>) -> Result<Attributes> {
        Ok(entry().attributes)
    }

    async fn create(&self, call: &Call, Create { name, .. }: Create) -> Result<(Entry, Opened)> {
        self.tell(format!("{name:?}"))?;
        call.interrupted().await;
        call.fail(Errno::EINTR);
        Ok((entry(), Opened { handle: Handle(22), flags: OpenFlags::empty() }))
    }

    async fn release(&self, call: &Call, handle: Handle) -> Result<()> {
        self.tell(format!("release {} {}", call.node().0, handle.0))
    }

    async fn read(&self, _: &Call, Read { length_bytes, .. }: Read) -> Result<Vec<Bytes>> {
        Ok((0..length_bytes / 4).map(|word| word.to_le_bytes().to_vec().into()).collect())
    }

    async fn write(&self, _: &Call, Write { data, .. }: Write) -> Result<u64> {
        self.tell(data.as_ptr().addr().to_string()).map(|()| data.len() as u64)
    }

    async fn readdir(&self, _: &Call, ReadDirectory { mut listing, .. }: ReadDirectory) -> Result<Listing> {
        while listing.push(Listed { name: b"a", inode: 5, mode: libc::S_IFDIR, offset: 6, entry: Some(entry()) }) {}
        Ok(listing)
    }

    async fn setlk(&self, call: &Call, Locking { lock, is_flock, waits, .. }: Locking) -> Result<()> {
        self.tell(format!("{lock:?} {is_flock} {waits}"))?;
        call.interrupted().await;
        Err(Errno::EINTR)
    }

    async fn setxattr(&self, _: &Call, request: SetXattr) -> Result<()> {
        self.tell(format!("{request:?}"))
    }

    async fn getxattr(&self, _: &Call, GetXattr { name, room }: GetXattr) -> Result<Xattr> {
        room.fill(name)
    }
}

struct Kernel {
    requests: Sender<Vec<u8>>,
    answers: Receiver<Vec<u8>>,
    told: Receiver<String>,
    filled: Arc<Mutex<usize>>,
    session: JoinHandle<io::Result<()>>,
}

/// The words of an answer, or its errno.
type Answer = std::result::Result<Vec<u32>, i32>;

impl Kernel {
    fn unannounced() -> Self {
        let ((requests, asked), (answered, answers), (tell, told)) = (channel(), channel(), channel());
        let filled = Arc::default();
        let pipe = Pipe { requests: Mutex::new(asked), answers: answered, filled: Arc::clone(&filled) };
        let session = thread::spawn(|| Session::new(Probe(tell), vec![Arc::new(pipe)])?.run());
        Self { requests, answers, told, filled, session }
    }

    /// Offers every capability but resending.
    fn new() -> Self {
        let kernel = Self::unannounced();
        let agreed = [7, 45, 999, 0x6040_0020, 96 << 16 | 128, 1 << 20, 1, 256, 8, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(kernel.ask(26, &[7, 45, 999, u32::MAX, 0x7f], b"").unwrap(), agreed);
        kernel
    }

    /// Its number is twice the opcode. A create ends with two words of extensions.
    fn send(&self, opcode: u32, words: &[u32], tail: &[u8]) {
        let length = u32::try_from(40 + 4 * words.len() + tail.len()).unwrap();
        let header = [length, opcode, 2 * opcode, 0, 3, 0, 4, 5, 6, if opcode == 35 { 2 } else { 0 }];
        let bytes = header.iter().chain(words).flat_map(|word| word.to_le_bytes());
        self.requests.send(bytes.chain(tail.iter().copied()).collect()).unwrap();
    }

    fn answer(&self, opcode: u32) -> Answer {
        let bytes = self.answers.recv_timeout(LIMIT).unwrap();
        let words: Vec<u32> = bytes.chunks(4).map(|word| u32::from_le_bytes(word.try_into().unwrap())).collect();
        assert_eq!((words[0] as usize, words[2]), (bytes.len(), 2 * opcode));
        if words[1] == 0 { Ok(words[4..].to_vec()) } else { Err(-words[1].cast_signed()) }
    }

    fn ask(&self, opcode: u32, words: &[u32], tail: &[u8]) -> Answer {
        self.send(opcode, words, tail);
        self.answer(opcode)
    }

    fn told(&self) -> String {
        self.told.recv_timeout(LIMIT).unwrap()
    }

    /// Closes the connection. Counts the answers that still come, until nothing has the queue any more.
    fn end(self) -> usize {
        drop(self.requests);
        self.session.join().unwrap().unwrap();
        self.answers.iter().count()
    }
}

const ATTR: [u32; 22] =
    [10, 0, 11, 0, 12, 0, !0, !0, 2, 0, 4, 0, 999_999_999, 3, 5, 13, 14, 15, 16, 0x0301_0204, 17, 0];
const ENTRY: [u32; 10] = [18, 0, 19, 0, 20, 0, 8, 0, 21, 9];
const LOCK: [u32; 12] = [1, 0, 2, 0, 3, 0, 4, 0, 1, 5, 1, 0];

fn transfer(bytes: u32) -> [u32; 10] {
    [1, 0, 0, 0, bytes, 0, 0, 0, 0, 0]
}

#[test]
fn a_kernel_that_is_too_old_is_refused() {
    let kernel = Kernel::unannounced();
    assert_eq!(kernel.ask(26, &[7, 30, 0, 0], b""), Err(libc::EPROTO));
    assert!(kernel.session.join().unwrap().unwrap_err().to_string().contains("FUSE 7.30"));
}

#[test]
fn entries_and_attributes_have_their_golden_bytes() {
    let kernel = Kernel::new();
    assert_eq!(kernel.ask(1, &[], b"name\0").unwrap(), [&ENTRY[..], &ATTR].concat());
    assert_eq!(kernel.told(), r#"b"name" 3 4 5 6 []"#);
    assert_eq!(kernel.ask(3, &[0; 4], b"").unwrap(), [&[8, 0, 9, 0][..], &ATTR].concat());
    let statx: [&[u32]; 5] = [
        &[8, 0, 9, 0, 0, 0, 0, 0],
        &[0xfff, 17, 0, 0, 14, 15, 16, 13, 10, 0, 11, 0, 12, 0, 0, 0],
        &[!0, !0, 999_999_999, 0, 6, 0, 7, 0, 4, 0, 5, 0, 2, 0, 3, 0],
        &[0x102, 0x3004],
        &[0; 30],
    ];
    assert_eq!(kernel.ask(52, &[0; 6], b"").unwrap(), statx.concat());
}

#[test]
fn a_listing_takes_whole_names_as_far_as_they_fit() {
    let (kernel, name) = (Kernel::new(), [5, 0, 6, 0, 1, 4, 97, 0]);
    assert_eq!(kernel.ask(28, &transfer(95), b"").unwrap(), name.repeat(2));
    assert_eq!(kernel.ask(44, &transfer(160), b"").unwrap(), [&ENTRY[..], &ATTR, &name].concat());
}

#[test]
fn extended_attributes_come_in_the_agreed_form_and_go_as_far_as_there_is_room() {
    let kernel = Kernel::new();
    kernel.ask(21, &[2, 1, 1, 0], b"a\0bc").unwrap();
    assert_eq!(kernel.told(), r#"SetXattr { name: b"a", value: b"bc", flags: 1, kill_sgid: true }"#);
    let answers = [0, 3, 4].map(|room| kernel.ask(22, &[room, 0], b"aaaa\0"));
    assert_eq!(answers, [Ok(vec![4, 0]), Err(libc::ERANGE), Ok(vec![0x6161_6161])]);
}

#[test]
fn a_large_write_owns_the_buffer_that_it_came_in() {
    let kernel = Kernel::new();
    for bytes in [1 << 20, 128 << 10] {
        assert_eq!(kernel.ask(16, &transfer(bytes), &vec![7; bytes as usize]).unwrap(), [bytes, 0]);
        assert_eq!(kernel.told(), (*kernel.filled.lock() + 80).to_string());
    }
}

#[test]
fn a_read_may_have_more_pieces_than_one_writev_takes() {
    let kernel = Kernel::new();
    for pieces in [0, 1023, 1024, 5000] {
        assert_eq!(kernel.ask(15, &transfer(4 * pieces), b""), Ok((0..pieces).collect()));
    }
}

#[test]
fn every_fault_is_answered_exactly_once() {
    let kernel = Kernel::new();
    assert_eq!(kernel.ask(10, &[], b"dropped\0"), Err(libc::EIO));
    assert_eq!(kernel.ask(11, &[], b"a panic of the queue's thread\0"), Err(libc::EIO));
    assert_eq!(kernel.ask(1, &[], b"panic\0"), Err(libc::EIO));
    assert_eq!(kernel.ask(1, &[], b"no end"), Err(libc::EINVAL));
    assert_eq!(kernel.ask(16, &transfer(9), b"short"), Err(libc::EINVAL));
    assert_eq!([kernel.ask(17, &[], b""), kernel.ask(999, &[], b"")], [Err(libc::ENOSYS), Err(libc::ENOSYS)]);
    assert_eq!(kernel.end(), 0);
}

#[test]
fn a_waiting_request_is_overtaken_and_hears_of_its_interrupt() {
    let kernel = Kernel::new();
    kernel.send(33, &LOCK, b"");
    assert_eq!(kernel.told(), "Lock { kind: Some(Exclusive), first: 3, last: 4, pid: 5 } true true");
    kernel.ask(1, &[], b"name\0").unwrap();
    assert!(kernel.told().ends_with(r#"["setlk"]"#));
    kernel.send(36, &[66, 0], b"");
    assert_eq!(kernel.answer(33), Err(libc::EINTR));
    kernel.send(36, &[66, 0], b"");
    assert_eq!(kernel.ask(33, &LOCK, b""), Err(libc::EINTR), "an interrupt that is early is kept");
    kernel.send(33, &LOCK, b"");
    assert_eq!(kernel.end(), 1, "the end of the connection ends a wait");
}

#[test]
fn the_result_of_a_call_that_failed_early_is_given_back() {
    let kernel = Kernel::new();
    kernel.send(35, &[0, 0, 0, 0, 0x0061_6161, 16, 32, 1, 77], b"");
    kernel.send(36, &[70, 0], b"");
    assert_eq!(kernel.answer(35), Err(libc::EINTR));
    assert_eq!([(); 3].map(|()| kernel.told()), [r#"Some(b"aaa")"#, "release 18 22", "forget 18 1"]);
    assert_eq!(kernel.end(), 0);
}

#[test]
fn forgetting_takes_no_answer() {
    let kernel = Kernel::new();
    kernel.send(2, &[9, 0], b"");
    kernel.send(42, &[2, 0, 4, 0, 5, 0, 6, 0, 7, 0], b"");
    assert_eq!([(); 3].map(|()| kernel.told()), ["forget 3 9", "forget 4 5", "forget 6 7"]);
    assert_eq!(kernel.end(), 0);
}
