//! Deadlines of operations.

use super::{FILE, ask, attributes, chmod};
use crate::core::Call;
use crate::core::effects::{Reading, Wire};
use crate::core::tests::bench::{BOTH, Bench, DEADLINE, read_says};
use crate::{Error, FileHandle};
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{Code, GetAttr, MutateResponse, ReadResponse, read_request};
use std::time::Duration;

/// Never: whatever it waits for, an operation ends at its deadline and not before.
#[test]
fn every_operation_ends_by_its_deadline() {
    let calls: [fn(&mut Bench, FileHandle) -> Call; 7] = [
        |_, _| Call::Ask(read_request::Op::GetAttr(GetAttr { inode: FILE.0, is_stat: false })),
        |_, _| Call::Mutate(chmod(1)),
        |_, _| Call::Barrier { inode: FILE, op: chmod(1) },
        |_, _| Call::Open { inode: InodeId(6), mode: BOTH },
        |bench, handle| {
            bench.written(handle, 0, 10);
            Call::Flush { handle, closing: false }
        },
        |bench, handle| {
            bench.attributes(FILE.0).size_bytes = 100;
            let attr = *bench.attributes(FILE.0);
            bench.core.files.see(attr);
            Call::Plan { handle, offset: FileOffset(0), length_bytes: 10, reading: Reading::Wanted }
        },
        |_, handle| Call::Seek { handle, offset: FileOffset(0), whence: crate::Whence::Data },
    ];
    for (index, call) in calls.into_iter().enumerate() {
        let mut bench = Bench::mounted();
        let handle = bench.open(FILE.0, BOTH);
        let call = call(&mut bench, handle);
        let op = bench.begin(call);
        bench.later(DEADLINE - Duration::from_nanos(1));
        assert!(!bench.told.contains_key(&op), "call {index}");
        bench.later(Duration::from_nanos(1));
        assert!(matches!(bench.done(op), Some(Err(Error::TimedOut(_)))), "call {index}");
        assert!(bench.core.operations.is_empty(), "call {index}");
        // Late: everything is answered.
        bench.settle();
        for send in std::mem::take(&mut bench.sends) {
            let attr = attributes(&mut bench);
            match &send.request {
                Wire::Read(_) => bench.read(&send, ReadResponse { attr, ..ReadResponse::default() }),
                Wire::Mutate(_) => bench.mutated(&send, MutateResponse { attr, ..MutateResponse::default() }),
            }
        }
        assert!(bench.told.is_empty(), "call {index}");
        // And the handle is as good as before.
        bench.written(handle, 0, 10);
        let fsync = bench.fsync(handle);
        bench.settle();
        assert_eq!(bench.done(fsync), Some(Ok(())), "call {index}");
    }
}

/// A disk may take minutes for what a client holds; but somebody who waits for ever learns nothing.
#[test]
fn a_flush_goes_on_while_data_becomes_durable_and_nothing_else_does() {
    let mut bench = Bench::mounted();
    let (slow, other) = (bench.open(FILE.0, BOTH), bench.open(6, BOTH));
    bench.written(slow, 0, 10);
    let (flush, question) = (bench.fsync(slow), ask(&mut bench));
    // Nobody stores these.
    let held = std::mem::take(&mut bench.puts);
    for _ in 0..14 {
        bench.later(DEADLINE * 2 / 3);
        assert!(!bench.told.contains_key(&flush), "{:?}", bench.now);
        bench.written(other, 0, 10);
        let flushed = bench.fsync(other);
        bench.settle();
        assert_eq!(bench.done(flushed), Some(Ok(())));
    }
    assert!(matches!(bench.done(question), Some(Err(Error::TimedOut(_)))));
    bench.later(DEADLINE * 2 / 3);
    assert!(matches!(bench.done(flush), Some(Err(Error::TimedOut(_)))), "after ten minutes");
    drop(held);
}

#[test]
fn an_operation_that_has_ended_is_not_ended_again_by_its_deadline() {
    let mut bench = Bench::mounted();
    let op = ask(&mut bench);
    let send = bench.take("GetAttr");
    bench.read(&send, read_says(Code::NotFound));
    assert!(matches!(bench.done(op), Some(Err(Error::Refused { code: Code::NotFound, .. }))));
    bench.later(DEADLINE * 2);
    assert!(bench.told.is_empty());
}

#[test]
fn a_call_waits_for_the_timeout_of_its_mount_or_for_ever() {
    for (timeout, ends) in [(DEADLINE / 12, true), (Duration::MAX, false)] {
        let mut bench = Bench::mounted();
        bench.core.settings.timeout = timeout;
        let op = ask(&mut bench);
        bench.later(timeout.min(DEADLINE * 20));
        assert_eq!(bench.done(op).is_some(), ends);
    }
}
