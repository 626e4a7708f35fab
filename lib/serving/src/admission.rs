//! Limits on the connections, handshakes and requests of one listener, in total and for each source address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Once};

use parking_lot::Mutex;

use crate::host;

/// A node takes so many connections on any host.
const CONNECTIONS_MIN: usize = 4096;
/// The host's memory for each connection.
const CONNECTION_BYTES: u64 = 128 << 10;

/// The limits; `docs/reference/limits.md` states the defaults.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// Connections that are not yet identified. They take no place from the others.
    pub handshakes_max: usize,
    /// Those of one address.
    pub peer_handshakes_max: usize,
    /// Identified connections.
    pub connections_max: usize,
    /// Those of one address.
    pub peer_connections_max: usize,
}

impl Default for AdmissionLimits {
    fn default() -> Self {
        Self { handshakes_max: 2048, peer_handshakes_max: 256, connections_max: 4096, peer_connections_max: 2048 }
    }
}

impl AdmissionLimits {
    /// The limits of a node's port on this host.
    #[must_use]
    pub fn of_host() -> Self {
        static WARNING: Once = Once::new();
        let limit = host::descriptors_max();
        if limit < CONNECTIONS_MIN as u64 {
            WARNING.call_once(|| {
                tracing::warn!(limit, "a few dozen clients can use up this process's open files; raise 'ulimit -Hn'");
            });
        }
        Self::within(host::memory_bytes().unwrap_or(u64::MAX), limit)
    }

    /// Connections and handshakes leave half of the descriptors to files. One address may be a gateway, or a host of many containers.
    fn within(memory_bytes: u64, descriptors_max: u64) -> Self {
        let count = (memory_bytes / CONNECTION_BYTES).min(descriptors_max / 5 * 2);
        let count = usize::try_from(count).unwrap_or(usize::MAX).max(CONNECTIONS_MIN);
        Self {
            handshakes_max: count / 4,
            peer_handshakes_max: count / 8,
            connections_max: count,
            peer_connections_max: count / 4 * 3,
        }
    }
}

/// Counts the connections of a listener.
#[derive(Debug)]
pub struct Admission {
    limits: AdmissionLimits,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    all: Usage,
    peers: BTreeMap<IpAddr, (Usage, Arc<AtomicUsize>)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Usage {
    handshakes: usize,
    connections: usize,
}

/// One connection's share of the limits, until it is dropped.
#[derive(Debug)]
pub struct Place {
    admission: Arc<Admission>,
    peer: IpAddr,
    is_established: bool,
    /// Requests in flight on all connections of this address. The server counts them.
    pub peer_requests: Arc<AtomicUsize>,
}

impl Admission {
    /// For a new listener.
    #[must_use]
    pub fn new(limits: AdmissionLimits) -> Arc<Self> {
        Arc::new(Self { limits, counts: Mutex::default() })
    }

    /// Begins a handshake; `None` if the connection must be closed at once.
    pub fn enter(self: &Arc<Self>, peer: IpAddr) -> Option<Place> {
        let Counts { all, peers } = &mut *self.counts.lock();
        let own_count = peers.get(&peer).map_or(0, |(own, _)| own.handshakes);
        if all.handshakes >= self.limits.handshakes_max || own_count >= self.limits.peer_handshakes_max {
            return None;
        }
        let (own, requests) = peers.entry(peer).or_default();
        all.handshakes += 1;
        own.handshakes += 1;
        Some(Place { admission: Arc::clone(self), peer, is_established: false, peer_requests: Arc::clone(requests) })
    }
}

impl Place {
    /// Ends the handshake. False if there are too many connections; it then still counts as a handshake.
    pub fn establish(&mut self) -> bool {
        let (limits, Counts { all, peers }) = (self.admission.limits, &mut *self.admission.counts.lock());
        let (own, _) = peers.entry(self.peer).or_default();
        if !self.is_established
            && all.connections < limits.connections_max
            && own.connections < limits.peer_connections_max
        {
            for usage in [all, own] {
                usage.handshakes -= 1;
                usage.connections += 1;
            }
            self.is_established = true;
        }
        self.is_established
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Counts { all, peers } = &mut *self.admission.counts.lock();
        let (own, _) = peers.entry(self.peer).or_default();
        for usage in [all, &mut *own] {
            *if self.is_established { &mut usage.connections } else { &mut usage.handshakes } -= 1;
        }
        if *own == Usage::default() {
            peers.remove(&self.peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_takes_as_many_connections_as_its_memory_and_descriptors_allow() {
        let hosts = [(16 << 30, 1 << 20), (16 << 30, 20_000), (1 << 30, 1 << 20), (64 << 20, 1024)];
        let counts = hosts.map(|(memory, descriptors)| AdmissionLimits::within(memory, descriptors).connections_max);
        assert_eq!(counts, [131_072, 8000, 8192, 4096]);
    }

    #[test]
    fn each_limit_refuses_and_one_address_cannot_take_all_places() {
        let limits =
            AdmissionLimits { handshakes_max: 3, peer_handshakes_max: 2, connections_max: 2, peer_connections_max: 1 };
        let admission = Admission::new(limits);
        let enter = |last: u8| admission.enter([10, 0, 0, last].into());
        let entered = [1, 1, 1, 2, 3].map(enter);
        assert_eq!(entered.each_ref().map(Option::is_some), [true, true, false, true, false]);
        let mut places: Vec<Place> = entered.into_iter().flatten().collect();
        assert_eq!(places.iter_mut().map(Place::establish).collect::<Vec<_>>(), [true, false, true]);
        assert!(!enter(3).unwrap().establish());
        places.clear();
        assert!(enter(3).unwrap().establish());
        assert!(admission.counts.lock().peers.is_empty());
    }
}
