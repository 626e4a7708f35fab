//! The credential behind a client's request. TLS is not simulated; the ownership of sessions and the directory limit are, with its excerpts.

use super::{Event, SteppedMetanode};
use crate::scenario::Feature;
use holdfast_common::{InodeId, VolumeId};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Claims, ClientGrant, Limits};
use holdfast_security::Peer;

impl SteppedMetanode {
    pub(super) fn peer_of(&self, event: &Event) -> Peer {
        let (volume, has_switched) = match event {
            _ if !self.features.has(Feature::Credentials) => return Peer::Open,
            Event::Mutate { request, .. } => (request.volume, request.sequence > 20),
            Event::Read { request, .. } => (request.volume, request.session % 2 == 1),
            _ => return Peer::Open,
        };
        let root = self.table(VolumeId(volume), |table| table.get_attr(InodeId::ROOT).ok()).flatten();
        let limits = root.filter(|_| self.features.has(Feature::Limited)).map(|root| Limits {
            directory: root.inode,
            directory_btime_ns: root.btime_ns,
            root_squash: false,
        });
        if !has_switched && !self.features.has(Feature::Limited) {
            return Peer::Open;
        }
        let grant = Some(Grant::Client(ClientGrant { volume, limits, ..ClientGrant::default() }));
        Peer::Holder(Claims { id: 1, grant, ..Claims::default() }.into())
    }
}
