//! Syncs and losses of deferred changes, in orders that the simulation's single writer does not produce.

use crate::core::recalls::tests::attached;
use crate::core::tests::bench::{BOTH, Bench, change_of, mutate_says};
use crate::core::{Answer, Call, Key, Sabotage};
use crate::{Error, FileHandle};
use holdfast_common::limits::FIRST_COOKIE;
use holdfast_common::{InodeFlags, InodeId, Rights};
use holdfast_proto::meta::{
    Attr, Code, CommitResult, CreateNode, GetAttr, Grant, Grants, Kind, Link, MutateResponse, QuotaScope, ReadResponse,
    Rename, SetAttr, Unlink, mutation, read_request,
};
use holdfast_proto::volume::Rules;
use std::time::Duration;

pub(crate) const LOST: Option<Result<(), Error>> = Some(Err(Error::SessionLost));

pub(crate) fn create(name: &'static str) -> CreateNode {
    CreateNode {
        parent: InodeId::ROOT.0,
        name: name.into(),
        kind: Kind::File.into(),
        open: true,
        ..CreateNode::default()
    }
}

/// A mount with the handles of a shared file, and of one whose creation is deferred.
pub(crate) fn with_deferred_file() -> (Bench, FileHandle, FileHandle) {
    let (mut bench, shared) = attached(Sabotage::None);
    let attr = Attr { inode: InodeId::ROOT.0, kind: Kind::Directory.into(), nlink: 2, ..Attr::default() };
    let rights = (Rights::CACHE | Rights::DEFER).bits();
    let grant = Grant { inode: attr.inode, rights, attr: Some(attr), next_cookie: FIRST_COOKIE, ..Grant::default() };
    bench.core.cache.take(&grant, 1, false);
    (bench.core.asyncdirs.is_on, bench.core.asyncdirs.inodes) = (true, 100..200);
    let op = bench.begin(Call::Create { request: create("new"), mode: BOTH });
    let Some(Ok(Answer::Opened(_, new))) = bench.told.remove(&op) else { panic!("the create is not deferred") };
    (bench, shared, new)
}

#[test]
fn a_synchronous_write_to_a_shared_file_waits_for_earlier_changes() {
    let (mut bench, shared, _) = with_deferred_file();
    bench.core.files.file(shared).unwrap().mode.sync = true;
    bench.core.files.touched.push(Key::Handle(shared.0));
    let write = bench.write(shared, 0, 1);
    bench.store_all();
    let commit = bench.take("Commit");
    bench.committed(&commit);
    assert_eq!(bench.done(write), None);
    let batch = bench.take("Batch");
    bench.mutated(&batch, mutate_says(Code::Ok));
    assert!(matches!(bench.told.remove(&write), Some(Ok(Answer::WrittenThrough))));
}

#[test]
fn a_loss_fails_every_waiting_sync_the_next_change_and_every_sync_of_a_lost_file() {
    for code in [Code::SessionExpired, Code::Exists] {
        let (mut bench, shared, new) = with_deferred_file();
        let syncs = [bench.fsync(shared), bench.begin(Call::Sync)];
        let batch = bench.take("Batch");
        bench.mutated(&batch, mutate_says(code));
        assert_eq!(syncs.map(|op| bench.done(op)), [LOST; 2]);
        let next = bench.begin(Call::Mutate(mutation::Op::Create(create("next"))));
        assert_eq!(bench.done(next), LOST);
        for of_directory in [LOST, Some(Ok(()))] {
            let syncs = [bench.fsync(shared), bench.fsync(new), bench.begin(Call::SyncDirectory(InodeId::ROOT))];
            assert_eq!(syncs.map(|op| bench.done(op)), [Some(Ok(())), LOST, of_directory]);
        }
    }
}

#[test]
fn a_change_is_seen_after_the_table_has_dated_a_deferred_one_earlier() {
    let (mut bench, ..) = with_deferred_file();
    // An unanswered question keeps the attributes of the directory, and a handle those of the file.
    bench.begin(Call::Ask(read_request::Op::GetAttr(GetAttr { inode: 77, is_stat: false })));
    let dated = {
        let cache = &bench.core.cache;
        Vec::from_iter(cache.inodes_ahead().map(|it| Attr { ctime_ns: -9, ..cache.last_attributes(it).unwrap() }))
    };
    assert_eq!(dated.len(), 2);
    bench.begin(Call::Sync);
    let grants = dated.iter().map(|attr| Grant { inode: attr.inode, attr: Some(*attr), ..Grant::default() }).collect();
    let (batch, grants) = (bench.take("Batch"), Some(Grants { grants, ..Grants::default() }));
    bench.mutated(&batch, MutateResponse { grants, ..mutate_says(Code::Ok) });
    for attr in dated {
        let mut owner_at = |ctime_ns| bench.core.files.see(Attr { uid: 7, ctime_ns, ..attr }).uid;
        assert_eq!([owner_at(-10), owner_at(-8)], [0, 7]);
    }
}

#[test]
fn a_deferred_create_inherits_the_storage_settings_and_no_other_flag() {
    let (mut bench, ..) = with_deferred_file();
    let flags = (InodeFlags::STORAGE | InodeFlags::SNAPSHOTS).bits();
    let attr = Some(Attr { inode: 9, kind: Kind::Directory.into(), nlink: 2, flags, ..Attr::default() });
    let rights = (Rights::CACHE | Rights::DEFER).bits();
    bench.core.cache.take(&Grant { inode: 9, rights, attr, next_cookie: FIRST_COOKIE, ..Grant::default() }, 2, false);
    let op = bench.begin(Call::Create { request: CreateNode { parent: 9, ..create("new") }, mode: BOTH });
    let Some(Ok(Answer::Opened(made, _))) = bench.told.remove(&op) else { panic!("the create is not deferred") };
    assert_eq!(made.flags, InodeFlags::STORAGE.bits());
}

#[test]
fn the_removal_of_a_file_just_written_is_deferred_only_together_with_its_creation() {
    let parent = InodeId::ROOT.0;
    let unlink = Unlink { parent, name: "new".into(), ..Unlink::default() };
    let rename =
        Rename { parent, name: "new".into(), new_parent: parent, new_name: "final".into(), ..Rename::default() };
    for change in [mutation::Op::Unlink(unlink), mutation::Op::Rename(rename)] {
        for (is_sent, is_closed) in [(false, false), (false, true), (true, false), (true, true)] {
            let (mut bench, shared, new) = with_deferred_file();
            if is_closed {
                bench.release(new);
            }
            if is_sent {
                bench.fsync(shared);
            }
            assert_eq!(bench.count("Batch"), usize::from(is_sent));
            let op = bench.begin(Call::Mutate(change.clone()));
            assert_eq!(bench.told.remove(&op).map(|outcome| outcome.is_ok()), (!is_sent).then_some(true), "{change:?}");
        }
    }
}

/// The same on a table of feature level 22, with 100 bytes in the new file, and its number.
fn with_written_file() -> (Bench, FileHandle, u64) {
    let (mut bench, _, new) = with_deferred_file();
    let features = ReadResponse {
        takes_inline: true,
        takes_first_syncs: true,
        takes_ordered_batches: true,
        is_replicated: true,
        ..ReadResponse::default()
    };
    bench.core.learn_features(&features);
    bench.written(new, 0, 100);
    let inode = bench.core.files.of_handle(new).unwrap().id.0;
    (bench, new, inode)
}

fn change(bench: &mut Bench, inode: u64, op: mutation::Op) -> Option<Result<(), Error>> {
    let op = bench.begin(Call::Barrier { inode: InodeId(inode), op });
    bench.done(op)
}

fn link(inode: u64) -> mutation::Op {
    mutation::Op::Link(Link { inode, parent: InodeId::ROOT.0, name: "final".into() })
}

fn emptying(inode: u64) -> mutation::Op {
    mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() })
}

#[test]
fn a_deferred_link_takes_its_files_data_into_its_batch() {
    let (mut bench, new, inode) = with_written_file();
    bench.release(new);
    assert_eq!(change(&mut bench, inode, link(inode)), Some(Ok(())));
    assert_eq!((bench.count("Batch"), bench.puts.len()), (0, 0));
    bench.later(Duration::from_millis(200));
    let send = bench.take("Batch");
    let mutation::Op::Batch(batch) = change_of(&send) else { unreachable!() };
    assert_eq!((batch.changes.len(), batch.files[0].inlines().next().unwrap().data.len()), (2, 100));
}

#[test]
fn the_link_of_a_synced_file_and_a_truncation_after_a_write_are_synchronous() {
    for op in [link, emptying] {
        let (mut bench, new, inode) = with_written_file();
        let (sync, send) = (bench.fsync(new), bench.take("Batch"));
        let grant = leased(&mut bench, inode);
        bench.mutated(&send, MutateResponse { commits: vec![CommitResult::default()], ..mutate_says(Code::Ok) });
        bench.core.cache.take(&grant, 9, false);
        bench.core.cache.set_valid_until(bench.now + Duration::from_secs(1));
        assert_eq!((bench.done(sync), change(&mut bench, inode, op(inode))), (Some(Ok(())), None));
    }
}

/// The grant of a file of 500 bytes that this mount has alone.
fn leased(bench: &mut Bench, inode: u64) -> Grant {
    let attr = bench.attributes(inode);
    (attr.size_bytes, attr.data_version) = (500, 3);
    Grant { inode, rights: (Rights::EXCLUSIVE | Rights::DEFER).bits(), attr: Some(*attr), ..Grant::default() }
}

/// An old file whose truncation at its open is deferred.
fn overwriting() -> (Bench, FileHandle, Attr) {
    let (mut bench, ..) = with_written_file();
    let grant = leased(&mut bench, 7);
    bench.core.cache.take(&grant, 9, false);
    let op = bench.begin(Call::Open { inode: InodeId(7), mode: BOTH });
    let Some(Ok(Answer::Opened(_, handle))) = bench.told.remove(&op) else { panic!("the open is not local") };
    assert_eq!(change(&mut bench, 7, emptying(7)), Some(Ok(())));
    (bench, handle, grant.attr.unwrap())
}

#[test]
fn the_close_of_an_overwritten_file_waits_for_one_entry_with_the_truncation_and_the_data() {
    for length in [0, 10] {
        let (mut bench, handle, _) = overwriting();
        bench.written(handle, 0, length);
        let (close, send) = (bench.begin(Call::Flush { handle, closing: true }), bench.take("Batch"));
        let mutation::Op::Batch(batch) = change_of(&send) else { unreachable!() };
        assert_eq!(Vec::from_iter(batch.files.iter().map(|it| it.truncate_generation)), vec![1; length.min(1)]);
        assert_eq!(bench.done(close), None);
        bench.mutated(&send, MutateResponse { commits: vec![CommitResult::default()], ..mutate_says(Code::Ok) });
        assert_eq!(bench.done(close), Some(Ok(())));
    }
}

#[test]
fn a_deferred_truncation_outranks_a_move_of_the_old_data_until_it_is_lost() {
    let (mut bench, handle, old) = overwriting();
    assert_eq!(bench.core.files.see(Attr { data_version: 9, ..old }).size_bytes, 0);
    let (close, send) = (bench.begin(Call::Flush { handle, closing: true }), bench.take("Batch"));
    bench.mutated(&send, mutate_says(Code::SessionExpired));
    let write = bench.write(handle, 0, 1);
    assert_eq!([close, write].map(|op| bench.done(op)), [LOST; 2]);
    assert_eq!(bench.core.files.see(old).size_bytes, 500);
}

#[test]
fn below_quotas_a_create_is_deferred_only_with_a_current_scope_that_limits_no_inodes() {
    let payer = || Some(bytes::Bytes::from_static(&[1; 8]));
    for (has_only_directory_quotas, barrier, payer, is_deferred) in
        [(true, 5, payer(), true), (true, 4, payer(), false), (true, 5, None, false), (false, 5, payer(), false)]
    {
        let (mut bench, ..) = with_deferred_file();
        bench.core.apply_rules(Rules { barrier: 5, has_quotas: true, has_only_directory_quotas, ..Rules::default() });
        let attr = Some(Attr { inode: 9, kind: Kind::Directory.into(), nlink: 2, ..Attr::default() });
        let (rights, scope) = ((Rights::CACHE | Rights::DEFER).bits(), Some(QuotaScope { barrier, payer }.into()));
        let grant = Grant { inode: 9, rights, attr, scope, next_cookie: FIRST_COOKIE, ..Grant::default() };
        bench.core.cache.take(&grant, 2, false);
        let op = bench.begin(Call::Create { request: CreateNode { parent: 9, ..create("new") }, mode: BOTH });
        assert_eq!(bench.told.contains_key(&op), is_deferred);
    }
}
