//! `holdfast storage recall`. Files return because they get a class on disks, for good or until they have arrived.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::Table;
use holdfast_admin::volume::storage_of;
use holdfast_client::{Error, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::classes::Preference;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange};
use holdfast_proto::meta::{ChunkRecord, Code};
use holdfast_proto::snapshots::tag_of;
use parking_lot::Mutex;

use super::inodes::visit;
use crate::common::admin::connect;
use crate::common::place::Place;
use crate::common::progress::{Progress, bar};

const PINNED: &str = "pinned";
const POLL_PAUSE: Duration = Duration::from_millis(500);

/// The class of a file that has data in a store.
async fn class_if_cold(place: &Place, table: &mut Table, inode: InodeId) -> Result<Option<u32>> {
    let is_gone = async || {
        matches!(place.fs.get_attributes(inode).await, Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }))
    };
    let look = async {
        let attr = table.attributes(inode.0).await?;
        let is_cold = table.map(&attr).await?.1.values().any(ChunkRecord::is_in_store);
        anyhow::Ok(is_cold.then(|| Preference::of(attr.flags).class))
    };
    match look.await {
        Err(_) if is_gone().await => Ok(None),
        class => class,
    }
}

/// Returns the number of files that had data in a store.
pub(super) async fn run(place: &Place, pins: bool, json: bool) -> Result<usize> {
    ensure!(tag_of(place.existing()?.inode) == 0, "{place} is in a snapshot or a replica");
    let admin = connect(&place.volmgr).await?;
    let mut volume = admin.volume(&place.volume).await?;
    ensure!(storage_of(&volume).has_stores(), "volume '{}' uses no store; see 'holdfast store --help'", volume.name);
    if storage_of(&volume).class_named(PINNED).is_none() {
        let set_class = Some(ClassChange { name: PINNED.to_owned(), ..ClassChange::default() });
        volume =
            admin.change_storage(ChangeStorageRequest { name: volume.name, set_class, ..Default::default() }).await?;
    }
    let storage = storage_of(&volume);
    let stays = |class: &u32| {
        storage.class(*class).is_some_and(|it| it.transition.is_none() && storage.store_of(it.layout).is_none())
    };
    let pinned = storage.class_named(PINNED).filter(stays).context("the class 'pinned' has a store or a transition")?;
    let (files, mut table) = (Mutex::new(Vec::new()), Table::of(&admin, &volume)?);
    let gather = async |page: Vec<(InodeId, NodeKind)>| {
        files.lock().extend(page.iter().filter(|it| it.1 == NodeKind::File).map(|it| it.0));
        let inodes = Vec::from_iter(page.iter().map(|it| it.0));
        Ok(if pins { place.fs.set_storage(&inodes, Some(pinned), None).await } else { Ok(()) }?)
    };
    visit(place, gather).await?;
    let (mut progress, mut cold) = (Progress::begin(json), Vec::new());
    for (count, inode) in files.into_inner().into_iter().enumerate() {
        cold.extend(class_if_cold(place, &mut table, inode).await?.map(|class| (inode, class)));
        progress.show(|_| format!("files examined: {count}"));
    }
    place.fs.set_storage(&Vec::from_iter(cold.iter().map(|it| it.0)), Some(pinned), None).await?;
    for (count, (inode, class)) in (0..).zip(&cold) {
        while class_if_cold(place, &mut table, *inode).await?.is_some() {
            let reason = admin.volume(&volume.name).await?.conversion.unwrap_or_default().held_back;
            let reason = if reason.is_empty() { reason } else { format!("; waiting: {reason}") };
            progress.show(|_| {
                format!("{} {count} of {} files recalled{reason}", bar(count, cold.len() as u64), cold.len())
            });
            tokio::time::sleep(POLL_PAUSE).await;
        }
        if !pins {
            // It ages from now on. A class in a store would take it back at once.
            let class = storage.class(*class).filter(|it| storage.store_of(it.layout).is_none()).map_or(0, |_| *class);
            place.fs.note_accesses(&[(*inode, i64::MAX)]).await?;
            place.fs.set_storage(&[*inode], Some(class), None).await?;
        }
    }
    Ok(cold.len())
}
