//! A new file's data shares a request with the first change of its attributes (decision 18).

use super::inline::{FILE, batch_of, held};
use crate::FileHandle;
use crate::core::tests::bench::{Bench, change_of, commit_of, mutate_says};
use crate::core::{Call, OpId};
use holdfast_proto::meta::{Code, CommitResult, MutateResponse, SetAttr, mutation};

fn times() -> SetAttr {
    SetAttr { inode: FILE.0, mtime_ns: Some(7), ..SetAttr::default() }
}

/// The calls that tar(1) makes on a small file before it closes it.
fn unpacking(takes_attributes: bool) -> (Bench, FileHandle, OpId) {
    let mut bench = Bench::mounted();
    let handle = held(&mut bench);
    let inlining = &mut bench.core.writeback.inlining;
    (inlining.takes_first_syncs, inlining.takes_ordered) = (true, true);
    bench.core.feature_level = holdfast_proto::BATCHED_ATTRIBUTES_LEVEL - u32::from(!takes_attributes);
    bench.written(handle, 0, 100);
    let op = bench.begin(Call::Barrier { inode: FILE, op: mutation::Op::SetAttr(times()) });
    (bench, handle, op)
}

fn committed(has_set_attr: bool) -> MutateResponse {
    MutateResponse { commits: vec![CommitResult::default()], has_set_attr, ..mutate_says(Code::Ok) }
}

#[test]
fn the_close_needs_no_request_after_a_change_of_attributes() {
    let (mut bench, handle, op) = unpacking(true);
    let send = bench.take("Batch");
    assert_eq!((batch_of(&send).files.len(), batch_of(&send).set_attr), (1, Some(times().into())));
    assert_eq!(bench.done(op), None);
    bench.mutated(&send, committed(true));
    let close = bench.begin(Call::Flush { handle, closing: true });
    assert_eq!((bench.done(op), bench.done(close)), (Some(Ok(())), Some(Ok(()))));
    assert_eq!(["SetAttr", "Commit", "Batch"].map(|name| bench.count(name)), [0; 3]);
}

#[test]
fn attributes_that_the_batch_has_not_set_get_their_own_verdict() {
    for is_recalling in [false, true] {
        let (mut bench, _, op) = unpacking(true);
        let mut send = bench.take("Batch");
        if is_recalling {
            bench.mutated(&send, mutate_says(Code::Recalling));
            let batch = batch_of(&std::mem::replace(&mut send, bench.take("Commit")));
            assert_eq!(commit_of(&send).files, batch.files);
        }
        bench.mutated(&send, committed(false));
        let alone = bench.take("SetAttr");
        assert_eq!(*change_of(&alone), mutation::Op::SetAttr(times()));
        bench.mutated(&alone, mutate_says(Code::NotPermitted));
        assert_eq!(bench.done(op).unwrap().unwrap_err().errno(), libc::EPERM);
    }
}

#[test]
fn with_an_older_table_the_attributes_overtake_the_data() {
    let (bench, ..) = unpacking(false);
    assert_eq!(["SetAttr", "Commit", "Batch"].map(|name| bench.count(name)), [1, 0, 0]);
}
