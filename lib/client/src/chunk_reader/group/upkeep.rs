//! Joins a cache group, listens for its members, reports to the leader, and probes the members that are avoided.

use super::Group;
use super::serving::Serving;
use crate::chunk_reader::ChunkReader;
use crate::chunk_reader::disk::Disk;
use crate::core::effects::Input;
use crate::runtime::within;
use crate::zone::source_address;
use holdfast_common::checksum::hash_words;
use holdfast_metrics::GroupMembers;
use holdfast_proto::cache::{Member, Membership};
use holdfast_security::Keyring;
use holdfast_transport::{Client, ClientLimits, Identity, Server, ServerLimits};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Weak};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// A new session waits this long for its first roster, so that its first reads use the group.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_POLL: Duration = Duration::from_millis(2);
/// After so many rounds, the members agree again on the datanode for each object of a store.
const SETTLING_ROUNDS: u32 = 60;

struct Upkeep {
    reader: Weak<ChunkReader>,
    identity: Identity,
    keyring: Keyring,
    ip: IpAddr,
    /// `Err` once a failure is logged.
    server: Option<Result<Server, ()>>,
    gauges: GroupMembers,
}

impl ChunkReader {
    /// Does nothing unless the disk cache is in a group. A standby joins when it has taken over its session.
    pub(crate) async fn join_group(self: &Arc<Self>, identity: Identity, keyring: Keyring) {
        let Some((disk, sharing)) = self.disk.get().and_then(|it| Some((it, it.cache.sharing.clone()?))) else {
            return;
        };
        let nodes = self.shell.with(|core, _| core.cluster.members.addresses());
        let ip = nodes.into_iter().filter_map(source_address).min_by_key(IpAddr::is_loopback);
        let ip = ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
        // A member keeps its share across mounts, as its cache keeps the data.
        let name = format!("{ip} {}", disk.cache.store.path().display());
        let seed = u64::from_le_bytes(hash_words(&Vec::from_iter(name.bytes().map(u64::from))).as_chunks().0[0]);
        let client = Client::with_keyring(identity, keyring.clone(), ClientLimits::default());
        let group = self.group.get_or_init(|| Arc::new(Group::new(sharing, Arc::clone(&self.shell), seed, client)));
        let (reader, gauges) = (Arc::downgrade(self), GroupMembers::default());
        let mut upkeep = Upkeep { reader, identity, keyring, ip, server: None, gauges };
        upkeep.round(self, disk, group);
        let runtime = &*self.shell.runtime;
        runtime.spawn(Box::pin(upkeep.repeat()));
        if self.shell.with(|core, now| core.refresh_roster(now)) {
            self.shell.put_in(Input::Tick);
            let listed = async {
                while group.state().roster.is_none() {
                    runtime.sleep(JOIN_POLL).await;
                }
            };
            within(runtime, JOIN_TIMEOUT, listed).await;
        }
    }
}

impl Upkeep {
    /// Ends after the session.
    async fn repeat(mut self) {
        for round in (0..SETTLING_ROUNDS).cycle() {
            tokio::time::sleep(INTERVAL).await;
            let Some(reader) = self.reader.upgrade() else { return };
            let Some((disk, group)) = reader.disk.get().zip(reader.group.get()) else { return };
            self.round(&reader, disk, group);
            if round == 0 {
                reader.shell.with(|core, _| core.cluster.members.reset_store_servers());
            }
        }
    }

    fn round(&mut self, reader: &ChunkReader, disk: &Disk, group: &Arc<Group>) {
        // In an upgrade, the former process has the port and the directory until it exits.
        let address = self.listen(group).map(|it| it.local_addr().to_string()).unwrap_or_default();
        let capacity_bytes = if disk.cache.is_usable() { disk.cache.store.status().capacity_bytes } else { 0 };
        let mut state = group.state();
        let avoided_count = state.homes.avoided_count();
        self.gauges.set(avoided_count as u64, state.roster.as_ref().map_or(0, |it| it.members.len() as u64));
        let due = state.homes.take_probes(reader.shell.runtime.now());
        let due = Vec::from_iter(due.iter().filter_map(|seed| state.peers.get(seed).copied()));
        drop(state);
        let membership = Membership {
            group: group.sharing.group.clone(),
            member: Some(Member { seed: group.seed, address, capacity_bytes, credential: None }),
            avoided_count: avoided_count.try_into().unwrap_or(u32::MAX),
            traffic: Some(*group.traffic.lock()),
            ..Membership::default()
        };
        reader.shell.with(|core, _| core.session.enrolment.own = Some(membership));
        for peer in due {
            let (group, volume) = (Arc::clone(group), reader.volume.0);
            reader.shell.runtime.spawn(Box::pin(async move {
                if group.ping(peer, volume).await {
                    group.state().homes.probed(peer.seed);
                }
            }));
        }
    }

    fn listen(&mut self, group: &Group) -> Option<&Server> {
        if !matches!(self.server, Some(Ok(_))) {
            let bound = self.bind(group).map_err(|error| {
                if self.server.is_none() {
                    tracing::warn!(ip = %self.ip, %error, "cannot listen for the cache group; retrying");
                }
            });
            self.server = Some(bound);
        }
        self.server.as_ref()?.as_ref().ok()
    }

    /// Takes the first port that is free.
    fn bind(&self, group: &Group) -> io::Result<Server> {
        let addresses = Vec::from_iter(group.sharing.ports.clone().map(|port| SocketAddr::new(self.ip, port)));
        let (listener, service) = (TcpListener::bind(&addresses[..])?, Serving(self.reader.clone()));
        Server::serve(listener, self.identity, self.keyring.clone(), Arc::new(service), ServerLimits::of_host())
    }
}
