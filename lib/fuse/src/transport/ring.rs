//! FUSE over io_uring (Linux, `Documentation/filesystems/fuse/fuse-io-uring.rst`): one queue a core, with a thread on that core.
//!
//! A queue has a fixed number of entries. An entry is the kernel's until a request is put into it, then ours until its answer is
//! committed. Only the queue's thread submits, for the kernel delivers an entry's next request in the thread that committed its last.
//!
//! Two things that the device does are made up for here. A request that finds no entry waits in the kernel, and so would the unlock
//! behind many waits for a lock: those get half of the entries at most. And the kernel tells of no signal that came before a request
//! was delivered: the caller of one that lasts is looked at.

use super::Queue;
use crate::abi::{self, InHeader, OutHeader, RingCommand, RingHeaders, opcode, ring_command};
use bytes::BytesMut;
use io_uring::opcode::{PollAdd, UringCmd80};
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, squeue};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::mem::offset_of;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};
use zerocopy::{FromBytes, IntoBytes};

/// Entries of a queue. The kernel takes the one that was free last, so that few of them ever take memory.
const ENTRIES: usize = 512;
/// Age of a request at which its caller is looked at.
const LOOK_AFTER: Duration = Duration::from_millis(50);
/// Marks completions of the bell; the others have the index of their entry.
const BELL: u64 = u64::MAX;

/// The kernel holds all requests back until every core that the machine could have has a queue.
pub(super) fn of_all_cores(device: &OwnedFd, payload_bytes: usize) -> io::Result<Vec<Arc<dyn Queue>>> {
    let possible = std::fs::read_to_string("/sys/devices/system/cpu/possible")?;
    let last: u16 = possible.trim().trim_start_matches("0-").parse().map_err(io::Error::other)?;
    let device = Arc::new(device.try_clone()?);
    (0..=last).map(|core| Ok(Arc::new(Ring::new(Arc::clone(&device), core, payload_bytes)?) as _)).collect()
}

/// Memory for a request and then its answer: [`RingHeaders`], and the payload. It never moves or grows.
struct Entry {
    index: usize,
    bytes: BytesMut,
}

impl Entry {
    const PAYLOAD: usize = size_of::<RingHeaders>();

    /// Puts the request together as the device would give it.
    fn read_request(&self, into: &mut Vec<u8>) -> Option<InHeader> {
        let (headers, payload) = RingHeaders::read_from_prefix(&self.bytes).ok()?;
        let (header, _) = InHeader::read_from_prefix(&self.bytes).ok()?;
        let payload = payload.get(..headers.payload_bytes as usize)?;
        let operation = headers
            .operation
            .as_bytes()
            .get(..(header.len as usize).checked_sub(size_of_val(&header) + payload.len())?)?;
        [header.as_bytes(), operation, payload].iter().for_each(|part| into.extend_from_slice(part));
        Some(header)
    }

    /// An answer that does not fit becomes EIO.
    fn write_answer(&mut self, header: OutHeader, body: &[IoSlice<'_>]) {
        let length: usize = body.iter().map(|part| part.len()).sum();
        if Self::PAYLOAD + length > self.bytes.len() {
            return self.write_answer(OutHeader { error: -libc::EIO, ..header }, &[]);
        }
        self.put(0, header.as_bytes());
        self.put(offset_of!(RingHeaders, payload_bytes), abi::length(length).as_bytes());
        body.iter().fold(Self::PAYLOAD, |at, part| self.put(at, part));
    }

    fn put(&mut self, at: usize, bytes: &[u8]) -> usize {
        self.bytes[at..][..bytes.len()].copy_from_slice(bytes);
        at + bytes.len()
    }
}

/// Entries that are ours, by the numbers of their requests.
#[derive(Default)]
struct Ours {
    asked: BTreeMap<u64, (InHeader, Entry)>,
    answered: Vec<(u64, Entry)>,
    /// Callers that are to be looked at, and when.
    looks: BTreeMap<u64, (u32, Instant)>,
    /// The thread sees no answer unless the bell rings.
    is_asleep: bool,
}

/// The side that only the queue's thread uses. The kernel touches entries only inside that thread's calls (`DEFER_TASKRUN`).
struct Kernel {
    ring: IoUring<squeue::Entry128>,
    /// Entries that it has, by index. Empty before the start.
    entries: Vec<Option<Entry>>,
}

impl Kernel {
    fn push(&mut self, command: &squeue::Entry128) -> io::Result<()> {
        // SAFETY: commands name descriptors of the `Ring`, and entries that stay in `entries` until they complete. `start` submits
        // its vectors while they live.
        unsafe { self.ring.submission().push(command) }.map_err(io::Error::other)
    }
}

struct Ring {
    /// `None` after the end.
    kernel: Mutex<Option<Kernel>>,
    ours: Mutex<Ours>,
    bell: EventFd,
    device: Arc<OwnedFd>,
    core: u16,
    payload_bytes: usize,
}

impl Ring {
    fn new(device: Arc<OwnedFd>, core: u16, payload_bytes: usize) -> io::Result<Self> {
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_r_disabled()
            .dontfork()
            .build(abi::length(ENTRIES + 1))?;
        let (kernel, bell) =
            (Mutex::new(Some(Kernel { ring, entries: Vec::new() })), EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?);
        Ok(Self { kernel, ours: Mutex::default(), bell, device, core, payload_bytes })
    }

    fn command(&self, kind: u32, commit_id: u64) -> UringCmd80 {
        let mut bytes = [0; 80];
        bytes[..size_of::<RingCommand>()]
            .copy_from_slice(RingCommand { commit_id, queue: self.core, ..Default::default() }.as_bytes());
        UringCmd80::new(Fd(self.device.as_raw_fd()), kind).cmd(bytes)
    }

    /// Each ring of the bell completes this anew, so that its count is never read.
    fn listening(&self) -> squeue::Entry128 {
        PollAdd::new(Fd(self.bell.as_raw_fd()), libc::POLLIN as u32).multi(true).build().user_data(BELL).into()
    }

    /// Makes the ring this thread's, and gives the kernel all entries.
    fn start(&self, kernel: &mut Kernel) -> io::Result<()> {
        let mut cores = CpuSet::new();
        if let Err(errno) = cores.set(self.core.into()).and_then(|()| sched_setaffinity(Pid::from_raw(0), &cores)) {
            tracing::debug!(core = self.core, %errno, "a queue is served from other cores");
        }
        kernel.ring.submitter().register_enable_rings()?;
        kernel.push(&self.listening())?;
        // In one piece, which the allocator maps and does not touch.
        let entry_bytes = Entry::PAYLOAD + self.payload_bytes;
        let mut memory = BytesMut::zeroed(ENTRIES * entry_bytes);
        for index in 0..ENTRIES {
            let entry = kernel.entries.push_mut(None).insert(Entry { index, bytes: memory.split_to(entry_bytes) });
            let (headers, payload) = entry.bytes.split_at_mut(Entry::PAYLOAD);
            let parts =
                [headers, payload].map(|part| libc::iovec { iov_base: part.as_mut_ptr().cast(), iov_len: part.len() });
            let command = self.command(ring_command::REGISTER, 0).addr(Some(parts.as_ptr() as u64)).len(2);
            kernel.push(&command.build().user_data(index as u64))?;
            kernel.ring.submit()?;
        }
        Ok(())
    }

    fn next_request(&self, kernel: &mut Kernel, buffer: &mut Vec<u8>) -> io::Result<()> {
        if kernel.entries.is_empty() {
            self.start(kernel)?;
        }
        while buffer.is_empty() {
            let completion = kernel.ring.completion().next();
            match completion.map(|done| (done.user_data(), done.result(), io_uring::cqueue::more(done.flags()))) {
                Some((_, code @ ..0, _)) => return Err(io::Error::from_raw_os_error(-code)),
                Some((BELL, _, true)) => {}
                Some((BELL, _, false)) => kernel.push(&self.listening())?,
                Some((index, ..)) => {
                    let entry = usize::try_from(index).ok().and_then(|index| kernel.entries[index].take());
                    self.accept(entry.ok_or_else(|| io::Error::other("an entry was completed twice"))?, buffer)?;
                }
                None => match self.next_interrupted() {
                    Some(unique) => {
                        let header = InHeader { opcode: opcode::INTERRUPT, unique: unique | 1, ..InHeader::default() };
                        buffer.extend(header.as_bytes().iter().chain(unique.as_bytes()));
                    }
                    None => self.commit_and_wait(kernel)?,
                },
            }
        }
        Ok(())
    }

    /// Commits the answers, and waits for a completion or the next look, in one system call.
    fn commit_and_wait(&self, kernel: &mut Kernel) -> io::Result<()> {
        let mut ours = self.ours.lock();
        for (unique, entry @ Entry { index, .. }) in ours.answered.drain(..) {
            kernel.entries[index] = Some(entry);
            kernel.push(&self.command(ring_command::COMMIT_AND_FETCH, unique).build().user_data(index as u64))?;
        }
        let patience = Timespec::from(LOOK_AFTER);
        let arguments = if ours.looks.is_empty() { SubmitArgs::new() } else { SubmitArgs::new().timespec(&patience) };
        ours.is_asleep = true;
        drop(ours);
        let waited = kernel.ring.submitter().submit_with_args(1, &arguments);
        self.ours.lock().is_asleep = false;
        match waited {
            Err(error) if !matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Puts an entry's request into the buffer, unless it is refused here.
    fn accept(&self, mut entry: Entry, buffer: &mut Vec<u8>) -> io::Result<()> {
        let header =
            entry.read_request(buffer).ok_or_else(|| io::Error::other("a request has inconsistent lengths"))?;
        let mut ours = self.ours.lock();
        let waits = ours.asked.values().filter(|(other, _)| other.opcode == opcode::SETLKW);
        if may_wait_for_lock(buffer) && waits.count() >= ENTRIES / 2 {
            buffer.clear();
            entry.write_answer(
                OutHeader { len: abi::length(size_of::<OutHeader>()), error: -libc::ENOLCK, unique: header.unique },
                &[],
            );
            ours.answered.push((header.unique, entry));
            return Ok(());
        }
        // These may be in the background, where the state of their thread says nothing about them.
        if !matches!(header.opcode, opcode::READ | opcode::WRITE | opcode::RELEASE | opcode::RELEASEDIR) {
            ours.looks.insert(header.unique, (header.pid, Instant::now() + LOOK_AFTER));
        }
        ours.asked.insert(header.unique, (header, entry));
        Ok(())
    }

    /// A request whose caller has got a signal: from then on it sleeps uninterruptibly.
    fn next_interrupted(&self) -> Option<u64> {
        loop {
            let now = Instant::now();
            let (unique, (thread, _)) = self.ours.lock().looks.extract_if(.., |_, (_, due)| *due <= now).next()?;
            let stat = std::fs::read(format!("/proc/{thread}/stat")).unwrap_or_default();
            let mut ours = self.ours.lock();
            match stat.rsplit(|byte| *byte == b')').next().and_then(|rest| rest.get(1)) {
                Some(b'D') => return Some(unique),
                Some(b'R') if ours.asked.contains_key(&unique) => ours.looks.insert(unique, (thread, now + LOOK_AFTER)),
                _ => None,
            };
        }
    }
}

/// An unlock may come as SETLKW too.
fn may_wait_for_lock(request: &[u8]) -> bool {
    InHeader::read_from_prefix(request).is_ok_and(|(header, rest)| {
        header.opcode == opcode::SETLKW
            && abi::LockIn::read_from_prefix(rest).is_ok_and(|(asked, _)| asked.lock.kind != libc::F_UNLCK)
    })
}

impl Queue for Ring {
    fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let mut side = self.kernel.lock();
        let Some(kernel) = &mut *side else { return Ok(false) };
        let Err(error) = self.next_request(kernel, buffer) else { return Ok(true) };
        // Requests on their way to this thread end only with the ring, not even by an abort.
        *side = None;
        // Commands fail in several ways while a connection ends.
        let has_ended = matches!(error.raw_os_error(), Some(libc::ENOTCONN | libc::ECONNABORTED))
            || poll(&mut [PollFd::new(self.device.as_fd(), PollFlags::empty())], PollTimeout::ZERO)? > 0;
        if has_ended { Ok(false) } else { Err(error) }
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let header = OutHeader::read_from_bytes(&parts[0]).map_err(|_| Errno::EINVAL)?;
        let (_, mut entry) = self.ours.lock().asked.remove(&header.unique).ok_or(Errno::ENOENT)?;
        entry.write_answer(header, &parts[1..]);
        let mut ours = self.ours.lock();
        ours.looks.remove(&header.unique);
        ours.answered.push((header.unique, entry));
        if std::mem::take(&mut ours.is_asleep) {
            drop(ours);
            self.bell.write(1)?;
        }
        Ok(())
    }
}
