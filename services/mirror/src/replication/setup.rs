//! Creates, changes and deletes replications.

use super::history::{EMPTY, History, id_of, token_of};
use crate::catalog::{delete_snapshot, policy};
use crate::error::{Error, Result};
use crate::inherited;
use crate::settings::withdraw_adopted;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::volume::{Freshness, Mode, Policy, Replica, Replication, Snapshot};
use holdfast_volume::Pages;

/// Of one volume. Each is in every heartbeat.
const REPLICATIONS_MAX: usize = 8;

/// The initial state of the destination.
enum Start {
    /// It is this source's replica already.
    Following,
    Empty,
    /// Its own copy of a common snapshot, and the time of the original.
    Common(Snapshot, i64),
}

/// A pair of volumes that has been checked, and has not been changed yet.
pub struct Setup<'a> {
    source: &'a FileSystem,
    destination: &'a FileSystem,
    start: Start,
    /// The present settings, if the replication exists.
    pub existing: Option<Replication>,
}

async fn is_empty(fs: &FileSystem, directory: InodeId) -> Result<bool> {
    Ok(Pages::of(directory).read(fs).await?.0.is_empty())
}

/// Removes the replication to this destination, and checks that it can be added.
fn make_way(policy: &mut Policy, id: &str) -> Result<Option<Replication>> {
    let existing = policy.replications.extract_if(.., |it| it.destination_id == id).last();
    match policy.incoming() {
        Some(_) => Err(Error::SourceIsReplica),
        None if policy.replications.len() >= REPLICATIONS_MAX => Err(Error::TooMany(REPLICATIONS_MAX)),
        None => Ok(existing),
    }
}

async fn start_of(source: &FileSystem, destination: &FileSystem) -> Result<Start> {
    // A running sender only adds to the source what the replica shows later, and releases the former base after that.
    let history = History::new(source, &id_of(destination));
    let mut ours = history.list().await?;
    let replica = policy(destination).await?.incoming().cloned();
    let theirs = History::new(destination, &id_of(source)).list().await?;
    ours.extend(history.list().await?);
    let twin = |of: &Snapshot| ours.iter().find(|it| token_of(it) == token_of(of));
    let is_usable = |id| theirs.iter().any(|it| it.id == id && (token_of(it) == EMPTY || twin(it).is_some()));
    let common = theirs.iter().find_map(|it| Some(Start::Common(it.clone(), twin(it)?.created_ns.min(it.created_ns))));
    match (replica, common) {
        (Some(replica), _) if replica.source_id != id_of(source) => Err(Error::OtherSource(replica.source)),
        (Some(replica), _) if !replica.is_promoting && is_usable(replica.shown) => Ok(Start::Following),
        (_, Some(common)) => Ok(common),
        (None, None) if is_empty(destination, InodeId::ROOT).await? => Ok(Start::Empty),
        _ => Err(Error::Unrelated),
    }
}

impl<'a> Setup<'a> {
    /// Fails unless the destination is empty or has a snapshot in common with the source.
    pub async fn plan(source: &'a FileSystem, destination: &'a FileSystem) -> Result<Self> {
        if source.identity() == destination.identity() {
            return Err(Error::SameVolume);
        }
        let existing = make_way(&mut policy(source).await?, &id_of(destination))?;
        Ok(Self { source, destination, start: start_of(source, destination).await?, existing })
    }

    /// The time of the snapshot to which the destination will be rolled back, if any.
    pub fn rolls_back_to_ns(&self) -> Option<i64> {
        if let Start::Common(_, created_ns) = self.start { Some(created_ns) } else { None }
    }

    /// Removes the quotas that the destination adopted at its promotion and has not changed: they would refuse what the source allows later.
    /// Returns the adopted quota of the volume, which the caller must remove likewise, or 0.
    pub async fn withdraw_quotas(&self) -> Result<u64> {
        let fs = self.destination;
        if !policy(fs).await?.replica.is_some_and(|it| it.has_adopted) {
            return Ok(0);
        }
        let adopted = inherited::load(fs).await?.unwrap_or_default();
        withdraw_adopted(fs, adopted.quotas).await?;
        Ok(adopted.quota_bytes)
    }

    /// Makes the destination a replica, and stores the settings. `source_name` is for people.
    pub async fn create(self, source_name: &str, mut settings: Replication) -> Result<()> {
        let (source_id, shown) = (id_of(self.source), self.first_shown().await?);
        let wanted =
            Freshness { synced_ns: self.rolls_back_to_ns().unwrap_or(0), ..settings.freshness.unwrap_or_default() };
        let following = self.destination.change_policy::<Error>(|policy| {
            let receiver = policy.incoming().map_or(0, |it| it.receiver);
            let mut replica = match (policy.incoming(), shown) {
                (Some(other), _) if other.source_id != source_id => {
                    return Err(Error::OtherSource(other.source.clone()));
                }
                (_, Some(shown)) => {
                    Replica { receiver, shown, source_id: source_id.clone(), is_diverged: true, ..Replica::default() }
                }
                (present, None) => present.ok_or(Error::Promoted)?.clone(),
            };
            replica.freshness.get_or_insert(wanted).max_lag_s = wanted.max_lag_s;
            (replica.source, settings.freshness) = (source_name.into(), replica.freshness);
            (policy.mode, policy.replica) = (Mode::Replica.into(), Some(Box::new(replica)));
            policy.replications.retain(|it| it.destination_id != source_id);
            Ok(())
        });
        self.destination.pass_barrier(following.await?).await?;
        settings.destination_id = id_of(self.destination);
        // Another volume has had this address.
        let is_replaced = |it: &Replication| it.name == settings.name && it.destination_id != settings.destination_id;
        let replaced = policy(self.source).await?.replications.into_iter().find(is_replaced);
        if let Some(replaced) = replaced {
            delete(self.source, &replaced.destination_id).await?;
        }
        let adding = self.source.change_policy(|policy| {
            make_way(policy, &settings.destination_id).map(|_| policy.replications.push(settings.clone()))
        });
        adding.await.map(drop)
    }

    async fn first_shown(&self) -> Result<Option<u64>> {
        let snapshot = match &self.start {
            Start::Following => return Ok(None),
            Start::Common(snapshot, _) => return Ok(Some(snapshot.id)),
            Start::Empty => History::new(self.destination, &id_of(self.source)).take(EMPTY).await?,
        };
        if is_empty(self.destination, snapshot.root()).await? {
            return Ok(Some(snapshot.id));
        }
        delete_snapshot(self.destination, &snapshot).await.and(Err(Error::Unrelated))
    }
}

/// Removes a replication and its snapshots from the source. The destination is not contacted.
pub async fn delete(source: &FileSystem, destination_id: &str) -> Result<()> {
    // Also first, because the command cannot be repeated once the replication is gone.
    let history = History::new(source, destination_id);
    history.release(|_| true).await?;
    let removing = source.change_policy::<Error>(|policy| {
        policy.replications.retain(|it| it.destination_id != destination_id);
        Ok(())
    });
    removing.await?;
    history.release(|_| true).await
}
