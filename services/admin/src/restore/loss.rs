//! Finds the files that an import would lose, before anything is changed.

use std::io::Write as _;
use std::time::Duration;

use holdfast_common::{DiskId, InodeId, NodeId};
use holdfast_proto::control::{Role, Volume, VolumeState};
use holdfast_proto::meta::ExportRequest;
use holdfast_proto::stores::is_store;
use holdfast_table::{Inventory, Member, Table as Metadata};
use tokio::task::JoinSet;

use super::error::{Error, Result};
use super::file::download;
use crate::client::Admin;
use crate::cluster::disks_of;
use crate::disk::{Listing, PAGE_SHARDS, RemoteDisk};
use crate::event::Observer;
use crate::stores::{address_of, stores_of};
use crate::table::Table;
use crate::text::counted;
use crate::volume::is_served;

/// Files that a message names.
const EXAMPLES_MAX: usize = 5;
/// A metanode that has lost its replica refuses for good.
const SURVIVOR_RETRY_LIMIT: Duration = Duration::from_secs(1);

/// The loss that an import would cause.
#[derive(Debug)]
pub struct Loss {
    /// Files whose data was not found.
    pub files_count: usize,
    /// Those of them that are unchanged since the export and readable now.
    pub unchanged_count: usize,
    /// Disks that did not respond.
    pub offline_disks_count: usize,
    /// All of this in one sentence, with example paths.
    pub summary: String,
    /// The effects on settings, access and protection, one sentence each.
    pub notes: Vec<String>,
    /// The table to import: the export with the volume's present settings.
    pub(super) metadata: Box<Metadata>,
    /// Why the import is refused by default.
    pub(super) objection: Option<String>,
}

impl Loss {
    pub(super) async fn find(admin: &Admin, volume: &Volume, copy: &Metadata, observer: Observer<'_>) -> Result<Self> {
        // The current table is read first, so that the disks list every shard that it refers to.
        let current = current_table(admin, volume, observer).await;
        let (inventory, offline) = inventory(admin, volume).await?;
        let offline_disks_count = offline.len();
        let (readable, mut metadata) = (current.as_ref().ok().and_then(Option::as_ref), Box::new(copy.clone()));
        if readable.is_some_and(|it| it.locked_count() > Some(0)) {
            return Err(crate::Error::retained(&volume.name).into());
        }
        if readable.is_none() && volume.state() == VolumeState::Active {
            Box::pin(check_survivors(admin, volume, copy, observer)).await?;
        }
        let (loss, notes) = (copy.import_loss(&inventory, readable), metadata.keep_settings(readable));
        let (files_count, unchanged_count) = (loss.files.len(), loss.destroyed.len());
        let lost = format!("{} cannot be restored", counted(files_count as u64, "file"));
        let summary = match (files_count, offline_disks_count) {
            (0, _) => "the data of all files was found".to_owned(),
            (_, 0) => format!("{lost} ({})", examples(copy, &loss.files)),
            (_, disks) => {
                format!("{lost} ({}); offline disks that may have the data: {disks}", examples(copy, &loss.files))
            }
        };
        let objection = match current {
            _ if files_count > 0 && offline.iter().any(|disk| is_store(disk.0)) => Some(format!(
                "{summary}, and may be intact now: an object store does not answer; see 'holdfast store list'"
            )),
            Err(error) if files_count > 0 => {
                Some(format!("{summary}, and may be intact now: cannot read the volume's current metadata ({error})"))
            }
            _ if unchanged_count == 0 => None,
            _ => Some(format!(
                "the import would destroy {}, unchanged and still readable ({}): their data has been repacked, and no hold protects this export. In total, {lost}",
                counted(unchanged_count as u64, "file"),
                examples(copy, &loss.destroyed),
            )),
        };
        Ok(Self { files_count, unchanged_count, offline_disks_count, summary, notes, metadata, objection })
    }
}

fn examples(copy: &Metadata, files: &[InodeId]) -> String {
    let paths = copy.paths(&files[..files.len().min(EXAMPLES_MAX)]);
    let paths = paths.iter().map(|path| String::from_utf8_lossy(path).escape_debug().to_string());
    paths.chain((files.len() > EXAMPLES_MAX).then(|| "...".to_owned())).collect::<Vec<_>>().join(", ")
}

/// The volume's current metadata, if it is served.
async fn current_table(admin: &Admin, volume: &Volume, observer: Observer<'_>) -> Result<Option<Metadata>> {
    if !is_served(volume) {
        return Ok(None);
    }
    read_table(Table::of(admin, volume)?, false, observer).await.map(Some)
}

/// Refuses a copy that lacks Object Locks which a recovery would keep. An unusable replica must not prevent the import.
async fn check_survivors(admin: &Admin, volume: &Volume, copy: &Metadata, observer: Observer<'_>) -> Result<()> {
    for replica in volume.metanodes.iter().filter(|it| it.alive) {
        let mut table = Table::of(admin, &Volume { metanodes: vec![replica.clone()], ..volume.clone() })?;
        table.retry_limit = SURVIVOR_RETRY_LIMIT;
        if read_table(table, true, observer).await.is_ok_and(|it| it.outdates_locks_of(copy) && it.check().is_ok()) {
            return Err(Error::LaterLocks(volume.name.clone(), replica.node));
        }
    }
    Ok(())
}

async fn read_table(table: Table, any_replica: bool, observer: Observer<'_>) -> Result<Metadata> {
    let failed = |error: std::io::Error| Error::BadSnapshot(error.into());
    let (mut from, mut to) = std::io::pipe().map_err(failed)?;
    let restoring = tokio::task::spawn_blocking(move || {
        let restored = Metadata::restore(&mut from).map(Box::new);
        // After an error, the writer must not find the pipe closed.
        std::io::copy(&mut from, &mut std::io::sink()).map(|_| restored)
    });
    let options = ExportRequest { any_replica, ..ExportRequest::default() };
    Box::pin(download(table, options, observer, |piece| to.write_all(piece).map_err(failed))).await?;
    drop(to);
    let restored = restoring.await.unwrap_or_else(|error| Err(error.into())).map_err(failed)?;
    Ok(*restored.map_err(|error| Error::BadSnapshot(error.into()))?)
}

/// The volume's shards on all disks of the cluster, and in its stores, and those that did not respond.
pub(super) async fn inventory(admin: &Admin, volume: &Volume) -> Result<(Inventory, Vec<DiskId>)> {
    let (client, cluster, mut listings) = (Table::of(admin, volume)?.client, admin.cluster().await?, Vec::new());
    for store in stores_of(volume) {
        let address = address_of(&cluster, store, volume.volume);
        let remote = RemoteDisk { client: client.clone(), address, volume: volume.volume, disk: store };
        listings.push((holdfast_proto::stores::member(store), Listing::new(remote, PAGE_SHARDS)));
    }
    for (node, disk) in disks_of(&cluster.nodes).filter(|(node, _)| node.role() == Role::Datanode && !node.removed) {
        let address = node.address.parse().ok().filter(|_| node.alive || node.unheard);
        let remote = RemoteDisk { client: client.clone(), address, volume: volume.volume, disk: disk.disk };
        let member = (NodeId(node.node), DiskId(disk.disk));
        listings.push((member, Listing::new(remote, PAGE_SHARDS)));
    }
    let (mut offline, mut inventory, mut covered) =
        (Vec::from_iter(listings.iter().map(|it| it.0.1)), Inventory::default(), 0);
    while covered < u64::MAX {
        let fetches: JoinSet<_> = listings.extract_if(.., |(_, listing)| listing.is_drained()).map(refilled).collect();
        listings.extend(fetches.join_all().await.into_iter().flatten());
        covered = listings.iter().map(|(_, listing)| listing.covered).min().unwrap_or(u64::MAX);
        let mut shards = Vec::new();
        for (member, listing) in &mut listings {
            shards.extend(listing.drain(covered).map(|shard| (member.1, shard)));
        }
        inventory.add(shards);
    }
    listings.iter().for_each(|(member, _)| inventory.complete(*member));
    offline.retain(|disk| listings.iter().all(|it| it.0.1 != *disk));
    Ok((inventory, offline))
}

async fn refilled((member, mut listing): (Member, Listing)) -> Option<(Member, Listing)> {
    listing.fetch(listing.covered).await?;
    Some((member, listing))
}
