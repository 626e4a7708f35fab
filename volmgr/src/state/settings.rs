//! Each setting and label has its own version, so that the changes of a lost branch and those made since the restore both survive.

use std::cmp::Ordering;

use holdfast_proto::cluster::Roster;
use holdfast_proto::cluster::cluster_command::Op;

use super::ClusterState;

// The keys of `History.versions`. Those of labels are followed by the id of the node or disk.
const GRACE: &str = "grace";
const HOST_GRACE: &str = "host_grace";
const PAUSED: &str = "paused";
const SCRUB: &str = "scrub";
const SHARE: &str = "share";
const BALANCE: &str = "balance";
const ZONE: &str = "zone";
const RACK: &str = "rack";
const HOST: &str = "host";
const LEAVING: &str = "leaving";
const DISK: &str = "disk";
pub(super) const MASTER: &str = "master";
pub(super) const VOLMGRS: &str = "volmgrs";

fn key_of(label: &str, id: u64) -> String {
    format!("{label}{id}")
}

/// The keys of the settings that a command sets.
pub(super) fn set_by(op: &Op) -> Vec<String> {
    match op {
        Op::SetHealing(it) => [
            it.grace_ms.map(|_| GRACE),
            it.host_grace_ms.map(|_| HOST_GRACE),
            it.paused.map(|_| PAUSED),
            it.scrub_period_ms.map(|_| SCRUB),
            it.share_percent.map(|_| SHARE),
            it.balance_off.map(|_| BALANCE),
        ]
        .into_iter()
        .flatten()
        .map(str::to_owned)
        .collect(),
        Op::LabelNode(it) => [
            it.zone.as_ref().map(|_| ZONE),
            it.rack.as_ref().map(|_| RACK),
            it.host.as_ref().map(|_| HOST),
            it.leaving.map(|_| LEAVING),
        ]
        .into_iter()
        .flatten()
        .map(|label| key_of(label, it.node))
        .collect(),
        Op::LabelDisks(it) => it.disks.iter().map(|disk| key_of(DISK, *disk)).collect(),
        Op::ChooseVolmgrs(_) => vec![VOLMGRS.to_owned()],
        _ => Vec::new(),
    }
}

/// With equal versions, the values differ only by a change from before the history began, which the roster has.
fn take<T: Clone>(order: Ordering, own: &mut T, lost: &T) {
    if order.is_ge() {
        own.clone_from(lost);
    }
}

impl ClusterState {
    /// Takes each setting that is later in a roster. `lost` is the roster's state, whose nodes are not merged yet.
    pub(super) fn merge_settings(&mut self, lost: &Self, roster: &Roster) {
        let (history, healing) = (&mut self.history.record, &mut self.healing);
        let order = |key: &str| roster.versions.get(key).cmp(&history.versions.get(key));
        take(order(GRACE), &mut healing.grace_ms, &lost.healing.grace_ms);
        take(order(HOST_GRACE), &mut healing.host_grace_ms, &lost.healing.host_grace_ms);
        take(order(PAUSED), &mut healing.paused, &lost.healing.paused);
        take(order(SCRUB), &mut healing.scrub_period_ms, &lost.healing.scrub_period_ms);
        take(order(SHARE), &mut healing.share_percent, &lost.healing.share_percent);
        take(order(BALANCE), &mut healing.balance_off, &lost.healing.balance_off);
        healing.scrub_round = healing.scrub_round.max(lost.healing.scrub_round);
        take(order(VOLMGRS), &mut history.volmgrs_count, &roster.volmgrs_count);
        for (id, lost) in &lost.nodes {
            let Some(node) = self.nodes.get_mut(id).filter(|it| it.format_nonce == lost.format_nonce) else { continue };
            let order = |label| order(&key_of(label, id.0));
            take(order(ZONE), &mut node.labels.zone, &lost.labels.zone);
            take(order(RACK), &mut node.labels.rack, &lost.labels.rack);
            take(order(HOST), &mut node.labels.host, &lost.labels.host);
            // The start of a removed node clears this too.
            take(order(LEAVING).then(lost.generation.cmp(&node.generation)), &mut node.leaving, &lost.leaving);
        }
        self.disk_labels.retain(|disk, _| order(&key_of(DISK, disk.0)).is_lt());
        let labels = lost.disk_labels.iter().filter(|(disk, _)| order(&key_of(DISK, disk.0)).is_ge());
        self.disk_labels.extend(labels.map(|(disk, label)| (*disk, label.clone())));
        let master = roster.security.as_ref().map_or(0, |security| security.master);
        if order(MASTER).is_gt() && self.security.volume_keys.master != 0 && master != 0 {
            self.security.volume_keys.master = master;
        }
        for (key, version) in &roster.versions {
            history.versions.entry(key.clone()).and_modify(|own| *own = (*own).max(*version)).or_insert(*version);
        }
    }
}
