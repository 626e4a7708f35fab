//! Processes of all clients use the same name, inodes, pages, lock and log at the same time, through their kernels.

use std::collections::BTreeSet;

use holdfast_client::{Error, FileHandle, Lock, NewNode, OpenMode, WriteAt};
use holdfast_common::{InodeId, LogIndex, Owner};

use super::{Desk, RETRY_PAUSE, for_all};
use crate::kernel::{Model, OpenFile, PAGES, Place};
use crate::machines::CLIENTS;

const _: () = assert!(CLIENTS as u64 == PAGES, "each client writes a page of its own");
/// Changes are seldom enough for leases to be granted between them.
const CHANGE_PAUSE_MS: u64 = 4_000;
const LOOK_PAUSE_MS: u64 = 300;

/// Runs until the programs are to stop.
pub(crate) async fn share(mut desk: Desk) {
    let kernel = &*Model::above(&desk.fs, &desk.runtime, desk.random.fork());
    // Other programs change the directories in the root all the time.
    let top = make(&desk, InodeId::ROOT, "shared", NewNode::Directory).await;
    let name = &(make(&desk, top, "names", NewNode::Directory).await, b"name".to_vec());
    let stage = make(&desk, top, &format!("stage{}", desk.client), NewNode::Directory).await;
    let owned = [make(&desk, top, "owned0", NewNode::Fifo).await, make(&desk, top, "owned1", NewNode::Fifo).await];
    let (file, log) = (make(&desk, top, "pages", NewNode::File).await, make(&desk, top, "log", NewNode::File).await);
    let mut process = || Desk { random: desk.random.fork(), ..desk.clone() };
    tokio::join!(
        biased;
        change(process(), kernel, (stage, name), owned),
        look(process(), kernel, name, owned),
        use_pages(process(), kernel, file),
        lock_and_append(process(), log),
    );
    // A write that was lost behind its close is still to be told.
    while let Ok(handle) = desk.fs.open(file, for_all()).await {
        let synced = desk.sync(handle).await;
        if desk.fs.release(handle).await.is_ok() && synced.is_ok() {
            return;
        }
    }
}

async fn make(desk: &Desk, parent: InodeId, name: &str, node: NewNode) -> InodeId {
    loop {
        if let Ok(found) = desk.fs.lookup(parent, name.as_bytes()).await {
            return found.inode;
        }
        if desk.fs.create_node(parent, name.as_bytes(), node.clone(), 0o755, Owner::ROOT).await.is_err() {
            desk.runtime.sleep(RETRY_PAUSE / 10).await;
        }
    }
}

/// 0 while it is unsure.
fn session(desk: &Desk) -> u64 {
    desk.fs.session_lease().map_or(0, |(session, _)| session.0)
}

async fn change(mut desk: Desk, kernel: &Model, (stage, name): (InodeId, &Place), owned: [InodeId; CLIENTS]) {
    while desk.goes_on() {
        // In bursts, too: a directory is then contested while a kernel still has a name that it moved there.
        let is_burst = desk.random.chance(60);
        desk.pause(if is_burst { LOOK_PAUSE_MS } else { CHANGE_PAUSE_MS }).await;
        let (number, own) = (desk.truth().sharing.number(), owned[desk.client]);
        if desk.random.chance(50) {
            if kernel.set_owner(own, number).await.is_ok() {
                desk.truth().sharing.register(own, 0).returned = number.into();
            }
        } else if let Ok(made) = kernel.replace(&(stage, number.to_string().into_bytes()), name).await {
            let mut truth = desk.truth();
            let index = truth.names.first_time(name.0.0, &name.1, made.0, LogIndex::ZERO, truth.log.last());
            truth.sharing.renamed = truth.sharing.renamed.max(index.expect("a rename that has returned is in the log"));
        }
    }
}

async fn look(mut desk: Desk, kernel: &Model, name: &Place, owned: [InodeId; CLIENTS]) {
    while desk.goes_on() {
        desk.pause(LOOK_PAUSE_MS).await;
        let low = desk.truth().sharing.renamed;
        if let Ok(seen) = kernel.look_up(name).await {
            let (mut truth, inode) = (desk.truth(), seen.value.unwrap_or_default().0);
            let is_current = truth.names.first_time(name.0.0, &name.1, inode, low, truth.log.last()).is_some();
            assert!(
                is_current || !truth.is_coherent(),
                "client {}: a stale name leads to {inode}, after entry {low} has returned",
                desk.client
            );
            truth.sharing.cached_count += u64::from(seen.is_cached);
        }
        let inode = owned[desk.random.index(CLIENTS)];
        let least = desk.truth().sharing.register(inode, 0).returned;
        if let Ok(seen) = kernel.owner(inode).await {
            assert!(
                u64::from(seen.value) >= least || !desk.truth().is_coherent(),
                "client {}: stale attributes of {inode}",
                desk.client
            );
            desk.truth().sharing.cached_count += u64::from(seen.is_cached);
        }
    }
}

async fn use_pages(mut desk: Desk, kernel: &Model, inode: InodeId) {
    while desk.goes_on() {
        desk.pause(CHANGE_PAUSE_MS / 3).await;
        let (writes, opened_under, own) = (desk.random.chance(50), session(&desk), desk.client as u64);
        let Ok(file) = kernel.open(inode, writes).await else { continue };
        // Such a file is still open when the next leader has been elected.
        let is_pressed = desk.truth().sharing.is_pressed;
        for _ in 0..=desk.random.below(if is_pressed { 96 } else { 16 }) {
            if is_pressed && !desk.goes_on() {
                break;
            } else if is_pressed && writes && desk.random.chance(15) {
                let is_done = kernel.resize(file, desk.random.below(1000)).await.is_ok();
                desk.truth().sharing.resizes_count += u64::from(is_done);
            } else if writes && desk.random.chance(40) {
                let (number, session) = (desk.truth().sharing.number().into(), session(&desk));
                if kernel.write(file, own, number).await.is_ok() {
                    let mut truth = desk.truth();
                    let register = truth.sharing.register(inode, own);
                    (register.returned, register.session) = (number, session);
                }
            } else {
                let page = desk.random.below(PAGES);
                read_page(&desk, kernel, (inode, page), file, opened_under).await;
            }
            desk.pause(LOOK_PAUSE_MS / 2).await;
        }
        let _ = desk.fs.release(file.handle).await;
    }
}

async fn read_page(desk: &Desk, kernel: &Model, (inode, page): (InodeId, u64), file: OpenFile, opened_under: u64) {
    let before = *desk.truth().sharing.register(inode, page);
    let Ok(seen) = kernel.read(file, page).await else { return };
    let mut truth = desk.truth();
    // A mount that stood still until its session had ended could drop no pages.
    if seen.is_cached && !truth.names.has_session(opened_under) {
        return;
    }
    let may_be_lost = !truth.names.has_session(before.session) || truth.room.may_run_out;
    let (value, least) = (seen.value, if may_be_lost { before.shown } else { before.returned });
    assert!(
        value >= least || !truth.is_coherent(),
        "client {}: stale page {page} has {value} (cached: {}), after {before:?}",
        desk.client,
        seen.is_cached
    );
    truth.sharing.cached_count += u64::from(seen.is_cached);
    if page != desk.client as u64 && value <= before.returned {
        truth.sharing.register(inode, page).shown = value;
    }
}

async fn lock_and_append(mut desk: Desk, log: InodeId) {
    while desk.goes_on() {
        desk.pause(CHANGE_PAUSE_MS / 2).await;
        let Ok(handle) = desk.fs.open(log, OpenMode { append: true, ..for_all() }).await else { continue };
        // An error shows nothing.
        let _ = append(&desk, handle).await;
        let lock = Lock { inode: log.0, handle: handle.0, is_exclusive: true, ..Lock::default() };
        let session = session(&desk);
        if desk.fs.lock(lock, desk.runtime.sleep(RETRY_PAUSE)).await.is_ok() {
            hold(&mut desk, session).await;
        }
        let _ = desk.fs.release(handle).await;
    }
}

async fn hold(desk: &mut Desk, session: u64) {
    if desk.truth().names.has_session(session) {
        let mut truth = desk.truth();
        let other = std::mem::replace(&mut truth.sharing.locker, session);
        assert!(
            !truth.names.has_session(other) || !truth.is_coherent(),
            "sessions {other} and {session} hold the same lock"
        );
        truth.sharing.locks_count += 1;
    }
    desk.pause(CHANGE_PAUSE_MS / 2).await;
    let locker = &mut desk.truth().sharing.locker;
    if *locker == session {
        *locker = 0;
    }
}

/// Appends a record, and finds each one that was synced before exactly once.
async fn append(desk: &Desk, handle: FileHandle) -> Result<(), Error> {
    let number = desk.truth().sharing.number();
    let written =
        desk.fs.write(handle, WriteAt::End { believed: 0 }, number.to_le_bytes().to_vec().into(), false).await;
    desk.sync(handle).await.and(written)?;
    desk.truth().sharing.appended.insert(number);
    let wanted = desk.truth().sharing.appended.clone();
    let bytes = desk.fs.read(handle, 0, 1 << 20).await?.concat();
    let found: BTreeSet<u32> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    let has_all = found.is_superset(&wanted) || !desk.truth().is_coherent();
    let is_whole = has_all && found.len() * size_of::<u32>() == bytes.len() && !found.contains(&0);
    assert!(
        is_whole,
        "client {}: a log of {} bytes has {found:?}, and {wanted:?} were appended",
        desk.client,
        bytes.len()
    );
    Ok(())
}
