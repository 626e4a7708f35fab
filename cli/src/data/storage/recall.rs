//! `holdfast storage recall`. Files return because they get a class on disks, for good or until they have arrived.

use std::collections::{BTreeMap, VecDeque};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::health::dead_end;
use holdfast_admin::stores::{Stall, obstacle};
use holdfast_admin::volume::storage_of;
use holdfast_admin::{Admin, Table};
use holdfast_client::{Error, NodeKind};
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::classes::Preference;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange};
use holdfast_proto::meta::{ChunkRecord, Code};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::stores::interim_class;
use parking_lot::Mutex;

use super::inodes::visit;
use crate::common::admin::connect;
use crate::common::place::Place;
use crate::common::progress::{Progress, bar};

const PINNED: &str = "pinned";
/// One round ends at this many files that have not arrived.
const AWAITED_MAX: usize = 64;

/// The files that a recall takes, and the class that they end in.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// All return to their own class.
    Age,
    Pin,
    /// Only those that an interrupted recall has left in an interim class.
    Resume,
}

/// A file's class, and whether it has data in a store. `None` if it was deleted.
async fn examine(place: &Place, table: &mut Table, inode: InodeId) -> Result<Option<(u32, bool)>> {
    let is_gone = async || {
        matches!(place.fs.get_attributes(inode).await, Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }))
    };
    let look = async {
        let attr = table.attributes(inode.0).await?;
        let is_cold = table.map(&attr).await?.1.values().any(ChunkRecord::is_in_store);
        anyhow::Ok(Some((Preference::of(attr.flags).class, is_cold)))
    };
    match look.await {
        Err(_) if is_gone().await => Ok(None),
        found => found,
    }
}

/// The number of a class on disks without a transition, which is created on demand.
async fn lasting_class(admin: &Admin, place: &Place, name: &str) -> Result<u32> {
    let volume = place.volume.as_str();
    let mut storage = storage_of(&admin.volume(volume).await?);
    if storage.class_named(name).is_none() {
        let set_class = Some(ClassChange { name: name.to_owned(), ..ClassChange::default() });
        let request = ChangeStorageRequest { name: volume.to_owned(), set_class, ..Default::default() };
        storage = storage_of(&admin.change_storage(request).await?);
    }
    // The volume managers answer even if the table cannot write the change.
    if place.fs.refresh_storage().await?.class_named(name).is_none() {
        let reason = Box::pin(dead_end(admin, &admin.volume(volume).await?)).await?;
        let unknown = || format!("the metadata table has not taken the class '{name}' yet; see 'holdfast status'");
        bail!("cannot recall files: {}", reason.unwrap_or_else(unknown));
    }
    let lasts = |class: &u32| {
        storage.class(*class).is_some_and(|it| it.transition.is_none() && storage.store_of(it.layout).is_none())
    };
    storage.class_named(name).filter(lasts).with_context(|| format!("the class '{name}' has a store or a transition"))
}

/// The files at a place. All inodes get the class `pinned`, if that is given.
async fn files_at(place: &Place, pinned: Option<u32>) -> Result<Vec<InodeId>> {
    let files = Mutex::new(Vec::new());
    let gather = async |page: Vec<(InodeId, NodeKind)>| {
        files.lock().extend(page.iter().filter(|it| it.1 == NodeKind::File).map(|it| it.0));
        let inodes = Vec::from_iter(page.iter().map(|it| it.0));
        Ok(if pinned.is_some() { place.fs.set_storage(&inodes, pinned, None).await } else { Ok(()) }?)
    };
    visit(place, gather).await?;
    Ok(files.into_inner())
}

/// Makes a file's age begin now.
async fn rejuvenate(place: &Place, inode: InodeId) -> Result<()> {
    Ok(place.fs.note_accesses(&[(inode, i64::MAX)]).await?)
}

/// Returns the number of files that had data in a store, or that an earlier recall has left.
pub(super) async fn run(place: &Place, mode: Mode, json: bool) -> Result<usize> {
    let (pins, resumes) = (mode == Mode::Pin, mode == Mode::Resume);
    ensure!(tag_of(place.existing()?.inode) == 0, "{place} is in a snapshot or a replica");
    let admin = connect(&place.volmgr).await?;
    let volume = admin.volume(&place.volume).await?;
    let (storage, name, mut table) = (storage_of(&volume), &volume.name, Table::of(&admin, &volume)?);
    ensure!(storage.has_stores() || resumes, "volume '{name}' uses no store; see 'holdfast store --help'");
    let pinned = if pins { Some(lasting_class(&admin, place, PINNED).await?) } else { None };
    let (mut progress, mut awaited) = (Progress::begin(json), VecDeque::new());
    for (count, inode) in files_at(place, pinned).await?.into_iter().enumerate() {
        let Some((class, is_cold)) = examine(place, &mut table, inode).await? else { continue };
        let former = storage.recalled_from(class);
        let class = former.unwrap_or(class);
        // A class in a store would take the file back at once.
        let is_kept = storage.class(class).is_some_and(|it| storage.store_of(it.layout).is_none());
        awaited.extend(((is_cold && !resumes) || former.is_some()).then_some((inode, if is_kept { class } else { 0 })));
        progress.show(|_| format!("files examined: {count}"));
    }
    if let Some((first, _)) = awaited.front().filter(|_| !pins) {
        // A read-only volume refuses this, and must do so before anything has changed.
        rejuvenate(place, *first).await.context("cannot recall files without --pin")?;
        let mut by_class = BTreeMap::<u32, Vec<InodeId>>::new();
        awaited.iter().for_each(|(inode, class)| by_class.entry(*class).or_default().push(*inode));
        for (own, inodes) in by_class {
            let class = lasting_class(&admin, place, &interim_class(own)).await?;
            place.fs.set_storage(&inodes, Some(class), None).await?;
        }
    }
    let (total, mut misses_count, mut stall, mut pauses) = (awaited.len(), 0, Stall::default(), Backoff::STEADY);
    while let Some((inode, class)) = awaited.pop_front() {
        match examine(place, &mut table, inode).await? {
            Some((_, true)) => {
                awaited.push_back((inode, class));
                misses_count += 1;
            }
            Some(_) if !pins => {
                rejuvenate(place, inode).await?;
                place.fs.set_storage(&[inode], Some(class), None).await?;
            }
            _ => {}
        }
        let done = total - awaited.len();
        progress.show(|_| format!("{} {done} of {total} files recalled", bar(done as u64, total as u64)));
        if misses_count >= awaited.len().clamp(1, AWAITED_MAX) {
            let volume = admin.volume(name).await?;
            // A large file takes long to arrive.
            let left = volume.conversion.as_ref().map_or(0, |it| it.pending_bytes) + awaited.len() as u64;
            if stall.observe(left)
                && let Some(reason) = Box::pin(dead_end(&admin, &volume)).await?
            {
                bail!("{done} of {total} files were recalled: {reason}. Then run the command again");
            }
            progress.wait_for(obstacle(&admin.cluster().await?, &volume, false));
            misses_count = 0;
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }
    Ok(total)
}
