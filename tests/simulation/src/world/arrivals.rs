//! Delivery of a packet to its machine.

use holdfast_common::NodeId;
use holdfast_transport::RpcError;

use super::World;
use crate::machine::Deferred;
use crate::packet::{Packet, Request, Response};

impl World {
    pub(super) fn arrive(&mut self, from: NodeId, to: NodeId, packet: Packet) {
        self.trace.packet(self.now, from, to, &packet);
        if let Packet::Answer(call, mut answer) = packet {
            self.order_hand_over(to, &mut answer);
            return self.end_call(call, *answer);
        }
        let Some(machine) = self.machines.get_mut(&to) else { return };
        if machine.role.is_none() {
            if let Packet::Call(call, _) = packet {
                // The host is there, and nobody listens.
                self.answer(to, call, Box::new(Err(RpcError::Disconnected.into())), 0);
            }
            return;
        }
        if let Packet::Call(call, request) = &packet
            && matches!(**request, Request::Echo)
        {
            if machine.deferred.is_none() {
                self.answer(to, *call, Box::new(Ok(Response::Echoed)), 0);
            }
            return;
        }
        if let Some(deferred) = &mut machine.deferred {
            return deferred.push(Deferred::Packet(from, packet));
        }
        if let Packet::Raft(generation, _) = &packet {
            machine.heard.insert(from, *generation);
        }
        let times = machine.clock.times(self.now);
        let is_snapshot = matches!(&packet, Packet::Call(_, request) if matches!(**request, Request::Snapshot { .. }));
        if let Some(role) = &mut machine.role {
            role.packet(times, from, packet);
        }
        if is_snapshot {
            (self.fate.snapshot_arrives)(self, to);
        }
        self.wake(to);
    }
}
