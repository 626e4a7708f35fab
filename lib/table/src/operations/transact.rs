//! Conditional changes of several names in one entry, and the records of objects
//! ([decision 30](../../../../docs/internals/decisions/0030-s3-gateway.md)).

use crate::level::{EVENT_ORIGIN_LEVEL, OBJECTS_LEVEL};
use crate::state::EVENT_BYTES_MAX;
use crate::{Outcome, Table};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Event, MutateResponse, NameGuard, ObjectEvent, StateGuard, Transact};

/// A key has up to 512 components, and a new directory takes two steps.
const STEPS_MAX: usize = 2048;
/// The longest text of an IPv6 address.
const ADDRESS_BYTES_MAX: usize = 45;

/// The part of an event that replicas below [`EVENT_ORIGIN_LEVEL`] decode.
fn without_origin(event: &ObjectEvent) -> ObjectEvent {
    ObjectEvent { source_address: String::new(), request_id: None, ..event.clone() }
}

impl Table {
    pub(crate) fn transact(&mut self, op: &Transact, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let is_bounded = op.steps.len() + op.guarded().count() + op.locked().len() <= STEPS_MAX
            && op.event.iter().all(|event| without_origin(event).encoded_len() <= EVENT_BYTES_MAX);
        if self.feature_level() < OBJECTS_LEVEL || !is_bounded {
            return Err(Code::Invalid.into());
        }
        let has_name = |guard: &NameGuard| self.entry(InodeId(guard.parent), &guard.name).inode == guard.inode;
        let has_state = |guard: &StateGuard| {
            self.view()
                .inode(InodeId(guard.inode))
                .is_ok_and(|it| (it.ctime_ns, it.data_version) == (guard.ctime_ns, guard.data_version))
        };
        if !op.names.iter().all(has_name) || !op.states.iter().all(has_state) {
            return Err(Code::Changed.into());
        }
        let before = self.clone();
        self.apply_steps(op, session, now_ns).inspect_err(|_| *self = before)?;
        if let Some(event) = op.event.as_deref() {
            let has_origin =
                self.feature_level() >= EVENT_ORIGIN_LEVEL && event.source_address.len() <= ADDRESS_BYTES_MAX;
            let object = Some(if has_origin { event.clone() } else { without_origin(event) });
            self.events.append(Event { time_ns: now_ns, object, ..Event::default() });
        }
        Ok(MutateResponse::default())
    }

    fn apply_steps(&mut self, transaction: &Transact, session: SessionId, now_ns: i64) -> Outcome<()> {
        let (mut created, charged_pages) = (0, self.charged_pages());
        self.uncharge(&transaction.uncharged)?;
        self.scratch.locking.clone_from(&transaction.locking);
        let mut locked = transaction.locked().to_vec();
        for step in &transaction.steps {
            let mut op = step.op(created).ok_or(Code::Invalid)?;
            match &mut op {
                Op::Create(_) => created = self.next_inode().0,
                Op::SetXattr(record) => {
                    // A sender of an earlier release copies records without asking for their locks.
                    locked.extend(self.volume.is_receiver(session).then_some(record.inode));
                    let version = self.view().inode(InodeId(record.inode))?.data_version;
                    record.value = [&version.to_le_bytes()[..], &record.value].concat().into();
                }
                _ => {}
            }
            self.dispatch(&op, &op.effects(), session, now_ns)?;
        }
        if locked.iter().any(|inode| self.view().declared_lock(InodeId(*inode)).is_some()) {
            self.lock_guard().check_unfenced()?;
        }
        let sender_ms = transaction.locking.as_ref().and_then(|it| it.time_ms);
        locked.into_iter().for_each(|inode| self.enforce_lock(InodeId(inode), sender_ms, now_ns));
        let fits =
            self.charged_pages() <= charged_pages || self.fits_quota(self.sessions.reservations().total_bytes(), 0);
        if fits { Ok(()) } else { Err(Code::Quota.into()) }
    }
}
