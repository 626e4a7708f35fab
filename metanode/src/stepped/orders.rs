//! A stepped metanode and the volume manager: reports, and the orders that answer them.

use super::{Now, SteppedMetanode, Waiting};
use crate::core::idle::must_wake;
use crate::core::reporting::{self, Duty, Here};
use crate::machine::{incarnation_of, raft_group};
use holdfast_common::{Incarnation, NodeId, VolumeId};
use holdfast_proto::control::{HeartbeatResponse, TableAssignment, TableReport, VolumeDrop};

impl SteppedMetanode {
    pub(super) fn reports(&mut self) -> Vec<TableReport> {
        let reports = self.seats.iter().filter_map(|(volume, seat)| {
            let status =
                self.node.status(seat.group).filter(|status| self.reporting.tells(*volume, status, &self.known))?;
            Some(reporting::table_report(
                seat.group,
                &status,
                self.node.state(seat.group)?,
                &self.known,
                seat.collector.wanting(),
            ))
        });
        reports.collect()
    }

    /// An answer of the volume manager, or none.
    pub(super) fn heard(&mut self, now: Now, response: Option<HeartbeatResponse>) {
        let (true, Some(response)) = (std::mem::take(&mut self.reported), response) else { return };
        self.reporting.answered(&response);
        self.known.learn(&response, now.monotonic_ns);
        self.wake_for_news();
        for order in &response.hand_overs {
            self.node.hand_over(self.group(VolumeId(order.volume)), NodeId(order.to));
        }
        response.tables.iter().for_each(|assignment| self.take_up(assignment));
        response.drops.iter().for_each(|order| self.drop_table(order));
    }

    fn wake_for_news(&mut self) {
        let news = self.known.take_news();
        for (_, seat) in self.seats.iter().filter(|(volume, _)| news.of_nodes || news.tables.contains(volume)) {
            if must_wake(&self.node.status(seat.group).unwrap_or_default(), |node| self.known.is_alive(node)) {
                self.node.wake(seat.group);
            }
        }
    }

    fn take_up(&mut self, assignment: &TableAssignment) {
        let volume = VolumeId(assignment.volume);
        if self.is_changing(volume) {
            return self.reporting.ask_again();
        }
        let group = raft_group(volume, Incarnation(assignment.incarnation));
        match reporting::duty(assignment, self.options.node, self.here(volume), &self.options.secret) {
            Duty::Nothing => {}
            Duty::Follow(plan) => self.node.want(group, plan),
            Duty::Create(founding) => match self.node.create_group(group, founding) {
                Ok(()) => drop(self.creating.insert(volume)),
                Err(error) => tracing::error!(%volume, %error, "cannot create the metadata table replica"),
            },
            Duty::Replace(_) => {
                self.drop_replica(volume, None);
                self.reporting.ask_again();
            }
        }
    }

    fn drop_table(&mut self, order: &VolumeDrop) {
        let volume = VolumeId(order.volume);
        // The order comes again.
        if self.is_changing(volume) || !reporting::may_drop(order, &self.options.secret, self.here(volume)) {
            return;
        }
        if self.seats.contains_key(&volume) {
            self.drop_replica(volume, Some(order.clone()));
        } else {
            self.known.forget_table(volume);
            self.reporting.dropped(order);
        }
    }

    fn drop_replica(&mut self, volume: VolumeId, order: Option<VolumeDrop>) {
        self.node.drop_group(self.group(volume));
        self.seats.remove(&volume);
        self.dropping.insert(volume, order);
        // A later replica must not take these answers for its own.
        self.waiting.retain(|_, waiting| !matches!(waiting, Waiting::Own { volume: of, .. } if *of == volume));
    }

    /// Whether the creation or the drop of a replica is not durable yet.
    fn is_changing(&self, volume: VolumeId) -> bool {
        self.creating.contains(&volume) || self.dropping.contains_key(&volume)
    }

    fn here(&self, volume: VolumeId) -> Option<Here> {
        let group = self.group(volume);
        Some((incarnation_of(group), self.node.status(group)?.replica))
    }
}
