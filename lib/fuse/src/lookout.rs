//! Waiting for requests, so that few threads are woken: that takes longer than answering from memory.
//!
//! One thread waits for all, and keeps that turn while it keeps up (the pattern is called leader and followers). Before it sleeps it
//! polls, if requests have followed their answers at once and nothing else is under way. It lets every other thread of its core go
//! first, and leaves off for a while if there is one.

use crate::abi::{InHeader, opcode};
use crate::call::InFlight;
use crate::transport::Queue;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::time::{Duration, Instant};
use zerocopy::FromBytes;

/// Longest time of polling. A request that comes later ends it, until another one comes sooner.
const POLL_TIME: Duration = Duration::from_micros(60);
/// A thread that has yielded for this long was not alone on its core. Requests wait for it then, while one that sleeps is woken at once.
const CROWDED_TIME: Duration = Duration::from_micros(200);
/// Time without polling after that.
const CROWDED_PAUSE: Duration = Duration::from_millis(5);
/// Requests in a row that had to wait, from which on the next thread helps. One program alone makes two: a release, and its next call.
const BACKLOG_MAX: u32 = 3;
/// Length of a request whose copying is worth another thread.
const LARGE_BYTES: usize = 64 << 10;

/// The right to wait for requests. The other threads wait for it, and not in the kernel: each request would wake one there.
#[derive(Default)]
pub(crate) struct Turn(Mutex<()>);

/// One thread's side of waiting.
pub(crate) struct Lookout<'a> {
    turn: &'a Turn,
    held: Option<MutexGuard<'a, ()>>,
    backlog_count: u32,
    /// Thread that made the last request; 0 if that is not known.
    caller: u32,
    /// The last request that was waited for came within [`POLL_TIME`].
    is_prompt: bool,
    paused_until: Instant,
}

impl<'a> Lookout<'a> {
    pub(crate) fn new(turn: &'a Turn) -> Self {
        Self { turn, held: None, backlog_count: 0, caller: 0, is_prompt: false, paused_until: Instant::now() }
    }

    /// As [`Queue::receive`].
    pub(crate) fn receive(
        &mut self,
        queue: &dyn Queue,
        in_flight: &InFlight,
        buffer: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let waiting = queue.try_receive(buffer);
        let has_waited = waiting.is_some();
        let received = waiting.unwrap_or_else(|| self.wait(queue, in_flight, buffer));
        let is_backlog = !self.follows_answer(buffer) && has_waited;
        self.backlog_count = if is_backlog { self.backlog_count.saturating_add(1) } else { 0 };
        if self.backlog_count >= BACKLOG_MAX || buffer.len() >= LARGE_BYTES {
            self.held = None;
        }
        received
    }

    /// Whether a request is the next call of the last caller. On one core with this thread, a caller makes it before this thread looks again.
    fn follows_answer(&mut self, request: &[u8]) -> bool {
        let Ok((header, _)) = InHeader::read_from_prefix(request) else { return false };
        let is_same = std::mem::replace(&mut self.caller, header.pid) == header.pid && header.pid != 0;
        // Readahead and asynchronous transfers come in their caller's name, many at once.
        is_same && !matches!(header.opcode, opcode::READ | opcode::WRITE)
    }

    fn wait(&mut self, queue: &dyn Queue, in_flight: &InFlight, buffer: &mut Vec<u8>) -> io::Result<bool> {
        self.held.get_or_insert_with(|| self.turn.0.lock());
        let began = Instant::now();
        let mut received = None;
        if self.is_prompt && began >= self.paused_until {
            while received.is_none() && began.elapsed() <= POLL_TIME && in_flight.is_empty() {
                std::thread::yield_now();
                received = queue.try_receive(buffer);
            }
            if began.elapsed() > CROWDED_TIME {
                self.paused_until = Instant::now() + CROWDED_PAUSE;
            }
        }
        let received = received.unwrap_or_else(|| queue.receive(buffer));
        self.is_prompt = began.elapsed() <= POLL_TIME;
        received
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::IoSlice;
    use zerocopy::{FromZeros, IntoBytes};

    /// A queue with one request, which is there at once or only after a wait.
    struct One {
        header: InHeader,
        length_bytes: usize,
        is_there: bool,
    }

    impl Queue for One {
        fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
            buffer.extend(self.header.as_bytes());
            buffer.resize(self.length_bytes, 0);
            Ok(true)
        }

        fn try_receive(&self, buffer: &mut Vec<u8>) -> Option<io::Result<bool>> {
            self.is_there.then(|| self.receive(buffer))
        }

        fn send(&self, _: &[IoSlice<'_>]) -> io::Result<()> {
            unreachable!("nothing is answered")
        }
    }

    #[test]
    fn a_thread_keeps_the_turn_until_it_falls_behind_gets_a_large_request_or_ends() {
        let turn = Turn::default();
        let mut lookout = Lookout::new(&turn);
        let mut keeps = |length_bytes, is_there| {
            let queue = One { header: InHeader::new_zeroed(), length_bytes, is_there };
            assert!(lookout.receive(&queue, &InFlight::default(), &mut Vec::new()).unwrap());
            turn.0.is_locked()
        };
        assert_eq!([false, true, true, true].map(|is_there| keeps(40, is_there)), [true, true, true, false]);
        assert_eq!([40, LARGE_BYTES, 40].map(|length_bytes| keeps(length_bytes, false)), [true, false, true]);
        drop(lookout);
        assert!(!turn.0.is_locked());
    }

    #[test]
    fn the_calls_of_one_thread_are_no_backlog_but_its_reads_are() {
        for (opcode, pids, keeps) in
            [(opcode::LOOKUP, [7; 4], true), (opcode::LOOKUP, [7, 8, 7, 8], false), (opcode::READ, [7; 4], false)]
        {
            let turn = Turn::default();
            let mut lookout = Lookout::new(&turn);
            for (index, pid) in pids.into_iter().enumerate() {
                let header = InHeader { opcode, pid, ..InHeader::new_zeroed() };
                let queue = One { header, length_bytes: 40, is_there: index > 0 };
                lookout.receive(&queue, &InFlight::default(), &mut Vec::new()).unwrap();
            }
            assert_eq!(turn.0.is_locked(), keeps);
        }
    }
}
