//! Three threads with a log each, connected by TCP. A change is answered when the leader and one follower have synced it.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// About the length of a request, of its entry and of its reply.
const MESSAGE_BYTES: usize = 200;
/// The shortest batch of the Raft log.
const BATCH_BYTES: usize = 512;
const LOG_BYTES: usize = 4 << 20;
const PAGE_BYTES: usize = 4096;

/// Filled with zeros beforehand, like a segment of the Raft log.
struct Log {
    file: File,
    offset: usize,
}

impl Log {
    fn create(path: &Path) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        (0..LOG_BYTES / PAGE_BYTES).try_for_each(|_| file.write_all(&[0; PAGE_BYTES]))?;
        file.sync_all().map(|()| Self { file, offset: 0 })
    }

    fn append(&mut self) -> io::Result<()> {
        self.file.write_all_at(&[1; BATCH_BYTES], self.offset as u64)?;
        self.offset = (self.offset + BATCH_BYTES) % LOG_BYTES;
        self.file.sync_data()
    }
}

/// Starts the replicas, and returns a connection to the leader.
pub(super) fn start(work: &Path) -> io::Result<TcpStream> {
    let followers = [spawn(&work.join("log-2"), follow)?, spawn(&work.join("log-3"), follow)?];
    spawn(&work.join("log-1"), move |client, log| lead(client, log, &followers))
}

/// Waits until one more change is durable.
pub(super) fn commit(mut leader: &TcpStream) -> io::Result<()> {
    leader.write_all(&[1; MESSAGE_BYTES])?;
    leader.read_exact(&mut [0; MESSAGE_BYTES])
}

/// A replica that fails closes its connections, which ends the others and the mount.
fn spawn(log: &Path, serve: impl FnOnce(TcpStream, Log) -> io::Result<()> + Send + 'static) -> io::Result<TcpStream> {
    let (log, listener) = (Log::create(log)?, TcpListener::bind("127.0.0.1:0")?);
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    std::thread::spawn(move || {
        serve(far, log).inspect_err(|error| eprintln!("a replica of the floor failed: {error}"))
    });
    Ok(near)
}

fn lead(mut client: TcpStream, mut log: Log, followers: &[TcpStream; 2]) -> io::Result<()> {
    let mut message = [0; MESSAGE_BYTES];
    let mut polled = followers.each_ref().map(|follower| PollFd::new(follower.as_fd(), PollFlags::POLLIN));
    let (mut sent_bytes, mut synced_bytes) = (0, [0_u8; size_of::<usize>()]);
    loop {
        client.read_exact(&mut message)?;
        followers.iter().try_for_each(|mut follower| follower.write_all(&message))?;
        sent_bytes += MESSAGE_BYTES;
        log.append()?;
        let mut is_committed = false;
        while !is_committed {
            poll(&mut polled, PollTimeout::NONE)?;
            for (mut follower, state) in followers.iter().zip(&polled) {
                if state.any() != Some(false) {
                    follower.read_exact(&mut synced_bytes)?;
                    is_committed |= usize::from_le_bytes(synced_bytes) == sent_bytes;
                }
            }
        }
        client.write_all(&message)?;
    }
}

/// Entries that arrive together share a sync.
fn follow(mut leader: TcpStream, mut log: Log) -> io::Result<()> {
    let (mut entries, mut synced_bytes) = ([0; 64 * MESSAGE_BYTES], 0_usize);
    loop {
        match leader.read(&mut entries)? {
            0 => return Ok(()),
            length => synced_bytes += length,
        }
        log.append()?;
        leader.write_all(&synced_bytes.to_le_bytes())?;
    }
}
