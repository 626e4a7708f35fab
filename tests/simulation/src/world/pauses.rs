//! Processes that stop for a while. Mostly their clocks go on. Those of a virtual machine that is paused may stand still, so that it
//! cannot know that its leases have run out.

use holdfast_common::NodeId;

use super::{Event, World};
use crate::machine::{Deferred, Standstill};
use crate::machines::client_of;
use crate::role::Role;

impl World {
    /// Stops a process for a while.
    pub(crate) fn pause(&mut self, node: NodeId, duration: u64) {
        let Some(machine) = self.machines.get_mut(&node).filter(|machine| machine.is_awake()) else { return };
        machine.deferred = Some(Vec::new());
        let life = machine.life;
        self.after(duration, Event::Resume { node, life });
        self.coverage.pauses += 1;
        if self.plan.clocks_stand {
            self.stop_clock(node, life);
        }
    }

    fn stop_clock(&mut self, node: NodeId, life: u64) {
        let is_its =
            |event: &Event| matches!(event, Event::Timer { node: of, life: then, .. } if (*of, *then) == (node, life));
        let timers = self.events.extract_if(.., |_, event| is_its(event));
        let timers = timers.filter_map(|((at, _), event)| match event {
            Event::Timer { timer, .. } => Some((at - self.now, timer)),
            _ => None,
        });
        let standstill = Standstill { since: self.now, timers: timers.collect() };
        self.machines.entry(node).and_modify(|machine| machine.standstill = Some(standstill));
        self.coverage.standing_clocks += 1;
        self.trace.note(self.now, || format!("the clock of {node} stands"));
        let (leads_table, leads_cluster) = (self.leads(node), self.role(node).is_some_and(Role::leads_cluster));
        let mut truth = self.truth.lock();
        truth.leases.may_be_outlived |= leads_table || leads_cluster || client_of(node).is_some();
        if leads_table {
            truth.stopped_leaders.insert(node);
        }
    }

    /// Stops a client's process for a while, once it has sent its next keep-alive.
    pub(crate) fn pause_when_asking(&mut self, node: NodeId, duration: u64) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.pause_when_asking = Some(duration);
        }
    }

    /// Lets a paused process go on.
    pub(crate) fn resume(&mut self, node: NodeId) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let Some(deferred) = machine.deferred.take() else { return };
        let (life, standstill) = (machine.life, machine.standstill.take());
        standstill.iter().for_each(|standstill| machine.clock.miss(self.now - standstill.since));
        let times = machine.clock.times(self.now);
        if let Some(role) = &mut machine.role {
            for came in deferred {
                match came {
                    Deferred::Packet(from, packet) => role.packet(times, from, packet),
                    Deferred::Timer(timer) => role.timer(times, timer),
                }
            }
        }
        for (left, timer) in standstill.into_iter().flat_map(|standstill| standstill.timers) {
            self.after(left, Event::Timer { node, life, timer });
        }
        self.wake(node);
    }
}
