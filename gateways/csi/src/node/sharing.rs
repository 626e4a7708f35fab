//! Finds the nodes that share a ReadWriteOnce volume whose mode is not enforced (decision 33).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_proto::meta::SessionInfo;
use parking_lot::Mutex;

/// Begins the client key of each of the driver's mounts.
pub(super) const CLIENT_KEY_PREFIX: &str = "csi-";
/// Kubernetes keeps an event for an hour.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// When each pod's directory was last checked. The kubelet publishes it again about once a minute.
#[derive(Default)]
pub(super) struct Checks(Mutex<BTreeMap<String, Instant>>);

impl Checks {
    /// Whether a check is due. If so, it counts as made.
    pub(super) fn take_turn(&self, target: &str) -> bool {
        let mut times = self.0.lock();
        times.retain(|_, time| time.elapsed() < CHECK_INTERVAL);
        let is_due = !times.contains_key(target);
        times.entry(target.to_owned()).or_insert_with(Instant::now);
        is_due
    }
}

/// The hosts on which the driver's mounts are in use. A mount describes itself as `HOST:PATH`.
pub(super) fn hosts_of_mounts(sessions: &[SessionInfo]) -> BTreeSet<&str> {
    // In a secure cluster, the credential's number and a slash precede the key.
    let is_ours = |key: &[u8]| key.splitn(2, |it| *it == b'/').any(|it| it.starts_with(CLIENT_KEY_PREFIX.as_bytes()));
    let mounts = sessions.iter().filter(|it| is_ours(&it.client_key) && !it.is_suspended());
    mounts.filter_map(|it| Some(it.description.split_once(':')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_drivers_live_mounts_count_and_each_host_once() {
        let session = |key: &'static str, description: &str, suspended_ms| SessionInfo {
            client_key: key.into(),
            description: description.to_owned(),
            suspended_ms,
            ..SessionInfo::default()
        };
        let sessions = [
            session("csi-1", "a:/staging/one", None),
            session("csi-2", "a:/staging/two", None),
            session("000000000000002a/csi-3", "b:/staging/one", None),
            session("csi-4", "dead:/staging/one", Some(5)),
            session("laptop", "laptop:/mnt", None),
        ];
        assert_eq!(Vec::from_iter(hosts_of_mounts(&sessions)), ["a", "b"]);
    }
}
