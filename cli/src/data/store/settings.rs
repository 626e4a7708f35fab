//! A store's settings, and their test before the cluster gets them.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use holdfast_admin::Admin;
use holdfast_objects::{Claim, CloudBucket, StoreUrl, examine};
use holdfast_proto::control::Cluster;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_proto::store::{Policy, Store};
use holdfast_proto::stores::STORES_PROTOCOL_LEVEL;

use super::connection::{Connection, DEFAULT_REGION, NO_KEY, explained};
use crate::common::output::{parse_duration, parse_quota};

const DEFAULT_POLICY: Policy =
    Policy { bytes_per_s: 0, gather_s: 3600, repack_after_s: 30 * 86_400, repack_waste_percent: 50 };
/// The owner in a claim that belongs to no cluster.
const NOBODY: u64 = u64::MAX;
/// Longest wait for the datanodes' first checks.
const CHECK_WAIT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct Settings {
    #[command(flatten)]
    connection: Connection,
    /// Most data to move per second in the background, such as 50M [default: none]
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    rate: Option<u64>,
    /// Time for which less than 16 MiB waits for more data [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    gather: Option<Duration>,
    /// Least age of an object that is repacked [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    repack_after: Option<Duration>,
    /// Least unused part of an object that is repacked [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(20..=100))]
    repack_waste: Option<u32>,
    /// Make this cluster the one that uploads and deletes, as after a restore; needs the key. It then deletes the objects that it does not use
    #[arg(long)]
    take_over: bool,
}

fn random() -> Result<u64> {
    Ok(u64::from_le_bytes(holdfast_common::random_bytes()?))
}

impl Settings {
    fn policy(&self, former: Policy) -> Policy {
        Policy {
            bytes_per_s: self.rate.unwrap_or(former.bytes_per_s),
            gather_s: self.gather.map_or(former.gather_s, |it| it.as_secs()),
            repack_after_s: self.repack_after.map_or(former.repack_after_s, |it| it.as_secs()),
            repack_waste_percent: self.repack_waste.unwrap_or(former.repack_waste_percent),
        }
    }

    pub(super) async fn restore_claim(&self, admin: &Admin, store: &Store) -> Result<()> {
        let mut store = store.clone();
        self.connection.connect(&mut store)?;
        ensure!(store.key.is_some(), NO_KEY);
        let bucket = CloudBucket::new(&store)?;
        let Cluster { cluster, store_owner, .. } = admin.cluster().await?;
        // A restored or copied cluster gets the prefix only by --take-over.
        let claim = Claim { cluster, store: store.id, owner: if store_owner.unwrap_or(0) == 0 { 0 } else { NOBODY } };
        claim.restore(&bucket).await.with_context(|| format!("cannot write the claim at {}", store.url))
    }

    /// Creates or changes a store. Whatever could cut the datanodes off from it is tested first.
    pub(super) async fn define(
        &self,
        admin: &Admin,
        name: &str,
        former: Option<Store>,
        url: Option<&StoreUrl>,
    ) -> Result<()> {
        let mut store = former.unwrap_or_else(|| Store { region: DEFAULT_REGION.to_owned(), ..Store::default() });
        store.policy = Some(self.policy(store.policy.unwrap_or(DEFAULT_POLICY)));
        store.url = url.map_or(store.url, ToString::to_string);
        self.connection.connect(&mut store)?;
        let needs_test = url.is_some() || self.connection.changes_the_way();
        if store.key.is_some() {
            Box::pin(test(&mut store, &admin.cluster().await?, self.take_over)).await?;
        } else if needs_test || self.take_over {
            bail!(NO_KEY);
        }
        admin
            .define(Definition { path: Kind::Store.path(name), store: Some(Box::new(store)), ..Definition::default() })
            .await?;
        let status = |cluster: &Cluster| cluster.stores.iter().find(|it| it.name == name).cloned().unwrap_or_default();
        let status = status(&admin.await_cluster(CHECK_WAIT, |it| !status(it).servers.is_empty()).await?);
        ensure!(
            !status.servers.is_empty() || status.failing.is_empty(),
            "the store was saved, but no datanode reaches it: {}; correct that, and repeat the command. See 'holdfast store --help'",
            status.error
        );
        if status.is_read_only {
            eprintln!(
                "holdfast: warning: the store is read-only, because this cluster does not own its prefix; see --take-over"
            );
        }
        Ok(())
    }
}

/// Claims the prefix of a new store, and tries each operation.
async fn test(store: &mut Store, Cluster { cluster, store_owner, .. }: &Cluster, takes_over: bool) -> Result<()> {
    ensure!(store_owner.is_some() || !takes_over, "--take-over needs upgraded volume managers");
    let (url, owner) = (store.url.clone(), store_owner.unwrap_or(0));
    let unusable = |error| anyhow!("cannot use {url}: {}", explained(&error));
    if store.id != 0 {
        let claim = Claim { cluster: cluster.clone(), store: store.id, owner };
        claim.verify(&CloudBucket::new(store)?).await.map_err(unusable)?;
    }
    let keeping = Box::pin(examine(store, random()?))
        .await
        .map_err(|(verb, error)| anyhow!("cannot {verb} objects at {url}: {}", explained(&error)))?;
    // A volume manager of an earlier release would drop the settings that it does not know.
    let is_known = store_owner.is_some() || store.protocol_level() == STORES_PROTOCOL_LEVEL;
    ensure!(is_known, "these settings of a store need upgraded volume managers");
    let bucket = CloudBucket::new(store)?;
    let claim = Claim::acquire(&bucket, cluster, owner, random()?).await.map_err(unusable)?;
    store.id = claim.store;
    if takes_over {
        Claim { owner, ..claim }.write(&bucket).await.map_err(unusable)?;
    }
    if let Some(keeping) = keeping {
        eprintln!("holdfast: warning: {keeping}");
    }
    if store.key.as_ref().is_some_and(|it| !it.token.is_empty()) {
        eprintln!(
            "holdfast: warning: this key expires; replace it in time with 'holdfast store set', or see --host-credentials"
        );
    }
    Ok(())
}
