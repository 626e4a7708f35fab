//! The access keys of the S3 gateways.

use holdfast_common::VolumeId;
use holdfast_proto::control::VolumeState;
use holdfast_proto::pattern_covers;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::command::Change;
use holdfast_proto::security::{AccessKey, BoundDirectory, Bucket, KeyList, Mode};
use holdfast_security::Peer;

use crate::manager::levels::abridged;
use crate::manager::{Denial, Manager};
use crate::state::{ClusterState, SECURITY_LEVEL};

impl Manager {
    /// An older volume manager would stop at the entry.
    pub(super) fn plan_key(&self, state: &ClusterState, key: &AccessKey) -> Result<Change, Denial> {
        let older = abridged(self.nodes_below(state, SECURITY_LEVEL)).join(", ");
        if state.minimum_levels().nodes < SECURITY_LEVEL && !older.is_empty() {
            return Err(Denial::busy(format!(
                "S3 keys need protocol level {SECURITY_LEVEL}; upgrade, start or remove: {older}"
            )));
        }
        if key.bypasses_governance && !state.history().is_kept() {
            return Err(Denial::busy(
                "the right to bypass governance retention needs protocol level 5; finish the upgrade",
            ));
        }
        Ok(Change::CreateKey(key.clone()))
    }
}

/// A service must not learn a secret that another gateway would accept for more volumes than its own.
pub(super) fn list(state: &ClusterState, peer: &Peer, with_buckets: bool) -> KeyList {
    let is_visible = |key: &&AccessKey| match peer.claims().and_then(|claims| claims.grant.as_ref()) {
        Some(Grant::Service(service)) => pattern_covers(&service.volumes, &key.buckets),
        _ => peer.is_admin(),
    };
    let keys: Vec<_> = state.security().keys.values().filter(is_visible).cloned().collect();
    let is_bucket = |name: &str| keys.iter().any(|key| pattern_covers(&key.buckets, name));
    let buckets = (state.volumes().values().take_while(|_| with_buckets))
        .filter(|it| it.state == VolumeState::Active && is_bucket(&it.name))
        .map(|it| Bucket { name: it.name.clone(), created_ns: it.created_ns.try_into().unwrap_or(0) })
        .collect();
    let bound_directories = (state.security().unrevoked().filter_map(|claims| claims.client()))
        .map(|grant| BoundDirectory { volume: grant.volume, inode: grant.limits.unwrap_or_default().directory })
        .filter(|it| it.inode != 0 && state.volumes().get(&VolumeId(it.volume)).is_some_and(|it| is_bucket(&it.name)))
        .collect();
    KeyList { keys, buckets, has_credentials: state.security().mode() != Mode::Open, bound_directories }
}
