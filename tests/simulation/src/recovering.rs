//! The process that gives a metanode a new log for the one that it lost (R23).

use std::time::Duration;

use holdfast_common::NodeId;
use holdfast_proto::control::RenewRequest;
use holdfast_transport::RpcError;

use crate::clock::Times;
use crate::disk::format_log;
use crate::machine::Machine;
use crate::metanode::MetanodeIdentity;
use crate::packet::{Packet, Request, Response};
use crate::role::{Moment, Role, Timer, Wish};

const PAUSE: Duration = Duration::from_millis(500);
const VOLMGR_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct RecoveringRole {
    /// With the number of the new log.
    identity: MetanodeIdentity,
    /// The volume manager has agreed.
    is_renewed: bool,
    wishes: Vec<Wish>,
}

impl RecoveringRole {
    pub(crate) fn start(mut identity: MetanodeIdentity, machine: &mut Machine) -> Self {
        identity.log = machine.superblock.recovering.unwrap_or(identity.log) + 1;
        machine.superblock.recovering = Some(identity.log);
        Self { identity, is_renewed: false, wishes: vec![Wish::Arm { timer: Timer::Look, after: Duration::ZERO }] }
    }
}

impl Role for RecoveringRole {
    fn packet(&mut self, _: Times, _: NodeId, packet: Packet) {
        match packet {
            Packet::Answer(_, answer) => match *answer {
                Ok(Response::Done) => self.is_renewed = true,
                Ok(other) => panic!("a metanode that lost its log is not let back in: {other:?}"),
                Err(_) => {
                    self.identity.door.pass_over();
                    self.wishes.push(Wish::Arm { timer: Timer::Look, after: PAUSE });
                }
            },
            // Nobody listens.
            Packet::Call(call, _) => {
                let answer = Box::new(Err(RpcError::Disconnected.into()));
                self.wishes.push(Wish::Reply { call, answer, after_ns: 0 });
            }
            Packet::Raft(..) => {}
        }
    }

    fn timer(&mut self, _: Times, _: Timer) {
        let MetanodeIdentity { cluster, node, generation, .. } = self.identity;
        let request = RenewRequest { cluster: cluster.to_string(), node: node.0, generation, force: false };
        let (to, request) = (self.identity.door.node(), Box::new(Request::Renew(request)));
        self.wishes.push(Wish::Call { ticket: 0, to, request, timeout: VOLMGR_TIMEOUT });
    }

    fn drive(&mut self, moment: Moment<'_>) -> Vec<Wish> {
        if self.is_renewed {
            let formatted = format_log(moment.disk, self.identity.log).map_err(|error| error.to_string());
            let made = formatted.and_then(|()| self.identity.make_log(moment.disk));
            return vec![made.map_or_else(Wish::GiveUp, |()| Wish::Recovered)];
        }
        std::mem::take(&mut self.wishes)
    }
}
