//! `holdfast store ...`: the object stores of a cluster.

pub(crate) mod connection;
mod drain;
mod settings;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Subcommand;
use holdfast_admin::Admin;
use holdfast_admin::stores::{error_of, layouts_in, note_of, state_of, unreadable_count, usage_of};
use holdfast_admin::volume::storage_of;
use holdfast_objects::StoreUrl;
use holdfast_proto::classes::STANDARD;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange, Volume, VolumeState};
use holdfast_proto::definitions::Kind;
use holdfast_proto::store::{Status, Store};
use holdfast_volmgr::check_volume_name;
use serde_json::{Value, json};

use self::settings::Settings;
use crate::common::admin::{Administer, cell, print_all};
use crate::common::output::{listing, parse_duration, row, show_size};

const STORE_HELP: &str = "\
A store is a prefix in a bucket of S3, Google Cloud Storage or Azure Blob Storage. Only the classes
and the backup schedules that name it use it. The data of a class is not a backup: it is useless
without the volume's metadata.

The key is read from --key-file, or from HOLDFAST_STORE_ACCESS_KEY_ID and
HOLDFAST_STORE_SECRET_ACCESS_KEY. This command and the datanodes use the proxy in HTTPS_PROXY.

Examples:
  holdfast store add cold https://s3.example.com/bucket/holdfast --volume photos --after 30d
  holdfast store add aws https://bucket.s3.eu-west-1.amazonaws.com/holdfast --region eu-west-1 --host-credentials
  holdfast store add google gs://bucket/holdfast --key-file service-account.json
  holdfast store add azure https://account.blob.core.windows.net/container/holdfast --key-file connection.txt
  holdfast store set cold --key-file new.key --rate 50M
  holdfast store set cold --key-file store.key --take-over
  holdfast store list
  holdfast store drain cold
  holdfast store remove cold";

#[derive(Debug, Subcommand)]
#[command(after_help = STORE_HELP)]
pub(crate) enum StoreCommand {
    /// Test a bucket, claim an empty prefix in it, and optionally move a volume's old files there
    Add {
        /// Name of the store, and of the class that --volume creates
        name: String,
        /// Server, bucket and prefix, such as `https://HOST/BUCKET/PREFIX` or `https://BUCKET.HOST/PREFIX`
        url: StoreUrl,
        /// Give this volume a class in the store
        #[arg(long, value_name = "NAME")]
        volume: Option<String>,
        /// Move its files there after this time without reads or writes, such as 30d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "volume")]
        after: Option<Duration>,
        /// Accept a volume that is not encrypted
        #[arg(long, requires = "volume")]
        allow_plaintext: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change a store's key, address or limits
    Set {
        /// Store name
        name: String,
        /// New address of the same objects; needs the key
        #[arg(long)]
        url: Option<StoreUrl>,
        /// Write the object 'holdfast-store' again if it is missing; needs the key. Objects that the bucket lacks then count as lost
        #[arg(long, conflicts_with = "url")]
        restore_claim: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// List the stores, their state and their usage
    List,
    /// Move all data of a store back to disks; its classes then have the code of 'standard'
    Drain {
        /// Store name
        name: String,
    },
    /// Forget a store that no volume uses
    #[command(alias = "delete")]
    Remove {
        /// Store name
        name: String,
        /// Leave the objects of volumes that are still being deleted
        #[arg(long)]
        force: bool,
    },
}

async fn find(admin: &Admin, name: &str) -> Result<Option<Status>> {
    Ok(admin.cluster().await?.stores.into_iter().find(|it| it.name == name))
}

async fn existing(admin: &Admin, name: &str) -> Result<Store> {
    let store = find(admin, name).await?.and_then(|it| it.store);
    store.with_context(|| format!("there is no store '{name}'; see 'holdfast store list'"))
}

async fn set_class(admin: &Admin, volume: &str, change: ClassChange) -> Result<()> {
    let request = ChangeStorageRequest { name: volume.to_owned(), set_class: Some(change), ..Default::default() };
    admin.change_storage(request).await.map(drop).with_context(|| format!("cannot change volume '{volume}'"))
}

/// Refuses an invalid name, and a prefix within or around that of another store.
fn check_new(name: &str, url: &StoreUrl, stores: &[Status]) -> Result<()> {
    ensure!(
        check_volume_name(name).is_ok() && name != "none",
        "invalid store name: use lowercase letters, digits, '.', '_' and '-', as for a volume"
    );
    let folder = format!("{url}/");
    for (other, store) in
        stores.iter().filter(|it| it.name != name).filter_map(|it| Some((&it.name, it.store.as_ref()?)))
    {
        let taken = format!("{}/", store.url);
        ensure!(
            !taken.starts_with(&folder) && !folder.starts_with(&taken),
            "store '{other}' uses {}; choose a prefix beside it",
            store.url
        );
    }
    Ok(())
}

/// Refuses what would fail after the prefix has been claimed, or change other data than was meant.
fn check_volume(volume: &Volume, class: &str, moves: bool, allows_plaintext: bool) -> Result<()> {
    let (storage, name) = (storage_of(volume), &volume.name);
    ensure!(
        storage.is_encrypted || allows_plaintext,
        "volume '{name}' is not encrypted, so whoever can read the bucket could read its files; to accept that, give --allow-plaintext"
    );
    let own = storage.class_named(class);
    // A drain leaves the class with the layout of 'standard'.
    let is_special =
        |layout| storage.store_of(layout).is_none() && storage.class(0).is_some_and(|it| it.layout != layout);
    let is_on_disks = own.and_then(|it| storage.class(it)).is_some_and(|it| is_special(it.layout));
    let next = storage.class(0).and_then(|it| it.transition).filter(|it| moves && Some(it.class) != own);
    ensure!(
        !is_on_disks && next.is_none(),
        "volume '{name}' has a class '{class}' or a transition already; omit --volume, and see 'holdfast class set --help'"
    );
    Ok(())
}

pub(crate) async fn run(Administer { command, admin: args }: Administer<StoreCommand>) -> Result<()> {
    let admin = &args.connect().await?;
    match command {
        StoreCommand::List => {}
        StoreCommand::Add { name, url, volume, after, allow_plaintext, settings } => {
            check_new(&name, &url, &admin.cluster().await?.stores)?;
            if let Some(volume) = &volume {
                check_volume(&admin.volume(volume).await?, &name, after.is_some(), allow_plaintext)?;
            }
            let present = find(admin, &name).await?.and_then(|it| it.store);
            if let Some(Store { url, .. }) = present.as_ref().filter(|it| it.url != url.to_string()) {
                bail!("store '{name}' exists, at {url}; see 'holdfast store set --help'");
            }
            Box::pin(settings.define(admin, &name, present, Some(&url))).await?;
            if let Some(volume) = &volume {
                let class = ClassChange { name: name.clone(), store: Some(name.clone()), ..ClassChange::default() };
                set_class(admin, volume, ClassChange { allows_plaintext: allow_plaintext, ..class }).await?;
                if let Some(after_s) = after.map(|it| it.as_secs()) {
                    let standard = ClassChange { name: STANDARD.to_owned(), ..ClassChange::default() };
                    set_class(admin, volume, ClassChange { move_to: Some(name), after_s: Some(after_s), ..standard })
                        .await?;
                }
            }
        }
        StoreCommand::Set { name, url, restore_claim, settings } => {
            let store = existing(admin, &name).await?;
            if restore_claim {
                Box::pin(settings.restore_claim(admin, &store)).await?;
            }
            Box::pin(settings.define(admin, &name, Some(store), url.as_ref())).await?;
        }
        StoreCommand::Drain { name } => drain::run(admin, existing(admin, &name).await?.id, args.json).await?,
        StoreCommand::Remove { name, force } => {
            let status = find(admin, &name).await?;
            let store = status.with_context(|| format!("there is no store '{name}'; see 'holdfast store list'"))?.store;
            let is_pending = |volume: &&Volume| {
                volume.state() == VolumeState::Deleting
                    && store.iter().any(|it| layouts_in(volume, it.id).next().is_some())
            };
            let volumes = admin.volumes().await?;
            let is_backed_up = |it: &&Volume| {
                it.state() == VolumeState::Active
                    && it.backups.iter().flat_map(|it| &it.schedule).any(|it| it.store == name)
            };
            if let Some(Volume { name, .. }) = volumes.iter().find(is_backed_up) {
                bail!("volume '{name}' is backed up to this store; see 'holdfast backup schedule --help'");
            }
            if let Some(Volume { name, .. }) = volumes.iter().find(is_pending).filter(|_| !force) {
                bail!(
                    "volume '{name}' is still being deleted; wait, or give --force to leave its objects in the bucket"
                );
            }
            admin.undefine(&Kind::Store.path(&name)).await?;
        }
    }
    let (stores, volumes) = (admin.cluster().await?.stores, admin.volumes().await?);
    let rows = listing(["STORE", "URL", "STATE", "OBJECTS", "STORED"], stores.iter().map(|it| row_of(it, &volumes)));
    let remarks = stores.iter().flat_map(|it| {
        let remarks = error_of(it, &volumes).into_iter().chain(note_of(it).map(str::to_owned));
        remarks.map(move |remark| format!("store '{}': {remark}\n", it.name))
    });
    print_all(args.json, &stores, |it| json_of(it, &volumes), format!("{rows}{}", String::from_iter(remarks)))
}

fn row_of(status: &Status, volumes: &[Volume]) -> Vec<String> {
    let store = status.store.as_ref();
    let (count, bytes) = store.map(|it| usage_of(volumes, it.id)).unzip();
    row![status.name, cell(store.map(|it| &it.url)), state_of(status, volumes), cell(count), cell(bytes.map(show_size))]
}

fn json_of(status: &Status, volumes: &[Volume]) -> Value {
    let store = status.store.as_ref();
    let ((count, bytes), policy) = (store.map(|it| usage_of(volumes, it.id)).unzip(), store.and_then(|it| it.policy));
    json!({
        "name": status.name,
        "url": store.map(|it| &it.url),
        "provider": store.map(|it| it.provider().as_str_name().to_lowercase()),
        "region": store.map(|it| &it.region),
        "state": state_of(status, volumes),
        "error": error_of(status, volumes),
        "note": note_of(status),
        "datanodes": status.servers,
        "failing_datanodes": status.failing,
        "objects_count": count,
        "unreadable_objects_count": unreadable_count(status, volumes),
        "stored_bytes": bytes,
        "bytes_per_s": policy.map(|it| it.bytes_per_s).filter(|it| *it > 0),
        "gather_s": policy.map(|it| it.gather_s),
        "repack_after_s": policy.map(|it| it.repack_after_s),
        "repack_waste_percent": policy.map(|it| it.repack_waste_percent),
    })
}
