//! Requests of clients to a stepped metanode, until they are answered or proposed.

use super::{Now, Output, SteppedMetanode, Waiting};
use crate::core::leases::{BLOCKED_LANE, Waited};
use crate::core::{led_term, mutating, reading};
use crate::machine::raft_group;
use crate::sabotage::Sabotage;
use crate::table::refusal;
use holdfast_common::{Incarnation, Term, VolumeId};
use holdfast_consensus::ReadError;
use holdfast_proto::meta::{Code, MutateRequest, ReadRequest};
use std::collections::BTreeMap;

enum Request {
    Mutate(MutateRequest),
    Read(ReadRequest),
}

/// A request that came to a leader.
pub(super) struct Asked {
    volume: VolumeId,
    term: Term,
    ticket: u64,
    waited: Waited,
    lane: usize,
    request: Request,
}

impl SteppedMetanode {
    pub(super) fn mutate(&mut self, now: Now, ticket: u64, request: MutateRequest) {
        let (volume, waited) = (VolumeId(request.volume), Waited::since(now.now_ms()));
        let is_meant = self.group(volume) == raft_group(volume, Incarnation(request.incarnation));
        let response = match self.served(volume).filter(|_| is_meant).map(|status| led_term(&status)) {
            None => refusal(Code::NoSuchVolume),
            Some(Err(why)) => mutating::not_led(&why, &self.known),
            Some(Ok(term)) => {
                let request = Request::Mutate(request);
                return self.try_again(now, Asked { volume, term, ticket, waited, lane: BLOCKED_LANE, request });
            }
        };
        self.outputs.push(Output::Mutated { ticket, response });
    }

    pub(super) fn read(&mut self, now: Now, ticket: u64, request: ReadRequest) {
        let (volume, waited, lane) = (VolumeId(request.volume), Waited::since(now.now_ms()), reading::lane(&request));
        let refused = match self.served(volume).map(|status| led_term(&status)) {
            None => reading::refusal(Code::NoSuchVolume),
            Some(Err(why)) => reading::not_led(&why, &self.known),
            Some(Ok(term)) => {
                return self
                    .try_again(now, Asked { volume, term, ticket, waited, lane, request: Request::Read(request) });
            }
        };
        self.outputs.push(Output::Read { ticket, response: Box::new(refused) });
    }

    /// Takes a request to the read barrier, and through it if the leader has its lease.
    pub(super) fn try_again(&mut self, now: Now, mut asked: Asked) {
        asked.waited.tried_ms = now.now_ms();
        if self.options.sabotage == Sabotage::ReadsWithoutBarrier {
            return self.attempt(now, asked, Ok(()));
        }
        let group = self.group(asked.volume);
        let ticket = self.wait(Waiting::Barrier(Box::new(asked)));
        if self.node.read(now.boottime_ns, group, ticket) {
            self.read_allowed(now, ticket, Ok(()));
        }
    }

    /// Tries the requests of stirred lanes again, which may stir others.
    pub(super) fn try_stirred(&mut self, now: Now) {
        while !self.kept.is_empty() {
            let stirred = self.seats.iter_mut().map(|(volume, seat)| (*volume, seat.take_stirred()));
            let stirred: BTreeMap<_, _> = stirred.filter(|(_, lanes)| *lanes != 0).collect();
            if stirred.is_empty() {
                return;
            }
            let is_due =
                |asked: &mut Asked| stirred.get(&asked.volume).is_some_and(|lanes| lanes >> asked.lane & 1 == 1);
            let due: Vec<Asked> = self.kept.extract_if(.., is_due).collect();
            due.into_iter().for_each(|asked| self.try_again(now, asked));
        }
    }

    pub(super) fn attempt(&mut self, now: Now, mut asked: Asked, barrier: Result<(), ReadError>) {
        let Asked { volume, term, ticket, waited, .. } = asked;
        let leads = self.node.status(self.group(volume)).is_some_and(|status| led_term(&status) == Ok(term));
        let barrier = barrier.and(if leads { Ok(()) } else { Err(ReadError::NotLeader { leader: None }) });
        let view = self.seated(now, volume, term).map(|(view, _)| view);
        let output = match (&mut asked.request, view) {
            (Request::Read(_), None) => {
                Output::Read { ticket, response: Box::new(reading::refusal(Code::TableStopped)) }
            }
            (Request::Mutate(_), None) => Output::Mutated { ticket, response: refusal(Code::NoSuchVolume) },
            (Request::Read(request), Some(mut view)) => match reading::attempt(&mut view, request, barrier, waited) {
                Some(response) => Output::Read { ticket, response: Box::new(response) },
                None => return self.kept.push(asked),
            },
            (Request::Mutate(request), Some(mut view)) => match mutating::admit(&mut view, request, barrier, waited) {
                Err(response) => Output::Mutated { ticket, response: *response },
                Ok(None) => return self.kept.push(asked),
                Ok(Some((entry, proposed))) => {
                    let waiting =
                        Waiting::Mutate { volume, term, ticket: Some(ticket), proposed, refusal: entry.refusal };
                    let ticket = self.wait(waiting);
                    return self.node.propose(self.group(volume), entry.command, ticket);
                }
            },
        };
        self.outputs.push(output);
    }

    /// The client's deadline has passed: nobody waits for the answer. A proposal is followed to its end all the same.
    pub(super) fn give_up(&mut self, given_up: u64) {
        self.kept.retain(|asked| asked.ticket != given_up);
        self.waiting.retain(|_, waiting| !matches!(waiting, Waiting::Barrier(asked) if asked.ticket == given_up));
        for waiting in self.waiting.values_mut() {
            if let Waiting::Mutate { ticket, .. } = waiting {
                ticket.take_if(|ticket| *ticket == given_up);
            }
        }
    }
}
