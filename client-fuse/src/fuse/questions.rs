//! Answers the [questions](crate::questions) of users. The mount says who asks, and the table decides what they may do.

use super::Adapter;
use super::caller::{self, Caller};
use super::convert::errno;
use crate::questions::Ticket;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_fuse::request::Control;
use holdfast_fuse::{Call, Errno, NodeId, Notification, Result};
use holdfast_proto::Wire as _;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::question::Request;
use holdfast_proto::volume::{Query, Question, Removal, Report, Requester, Restore};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Further groups count as unknown.
const GROUPS_MAX: usize = 1024;
const TICKETS_MAX: usize = 1024;
/// A restore stops this soon after its mount has become read-only.
const TICKET_VALIDITY: Duration = Duration::from_secs(5);

/// The facts that the holders of tickets have proved, newest first.
#[derive(Default)]
pub(super) struct Tickets {
    /// That they have a directory on a writable mount.
    writable: Mutex<VecDeque<(NodeId, Ticket, Instant)>>,
    /// Their user and group on the volume.
    ids: Mutex<VecDeque<(Ticket, (u32, u32))>>,
}

impl Tickets {
    pub(super) fn register(&self, node: NodeId, value: &[u8]) -> Result<()> {
        let ticket = value.try_into().map_err(|_| Errno::EINVAL)?;
        let mut all = self.writable.lock();
        all.truncate(TICKETS_MAX - 1);
        all.push_front((node, ticket, Instant::now()));
        Ok(())
    }

    pub(super) fn identify(&self, ticket: Ticket, call: &Call) {
        let mut all = self.ids.lock();
        all.truncate(TICKETS_MAX - 1);
        call.ids().into_iter().for_each(|ids| all.push_front((ticket, ids)));
    }

    fn ids_of(&self, ticket: &[u8]) -> Option<(u32, u32)> {
        self.ids.lock().iter().find(|it| it.0 == *ticket).map(|it| it.1)
    }

    fn admit(&self, node: NodeId, value: &[u8]) -> bool {
        self.writable.lock().iter().any(|it| it.0 == node && it.1[..] == *value && it.2.elapsed() < TICKET_VALIDITY)
    }
}

impl Adapter {
    pub(super) async fn answer_question(&self, call: &Call, control: Control) -> Result<Bytes> {
        let question = Question::decode_length_delimited(&mut control.input.clone()).map_err(|_| Errno::EINVAL)?;
        let requester = Some(self.requester(call, &question.ticket)?);
        let report = match question.request {
            Some(Request::Query(query)) if query.subject.is_some_and(Subject::is_tree) => {
                Box::pin(self.list_tree(call, Query { requester, ..query })).await?
            }
            Some(Request::Query(query)) if query.subject.is_some_and(Subject::is_personal) => {
                self.file_system.report(Query { requester, ..query }).await.map_err(errno)?
            }
            Some(Request::Restore(_) | Request::RemoveNames(_))
                if !self.tickets.admit(call.node(), &question.ticket) =>
            {
                return Err(Errno::ENOKEY);
            }
            Some(Request::Restore(restore)) => {
                self.restore_entry(Restore { requester, ..restore }).await.map(|()| Report::default())?
            }
            Some(Request::RemoveNames(removal)) => {
                Box::pin(self.remove_names(call, Removal { requester, ..removal })).await?
            }
            Some(Request::Query(_)) | None => return Err(Errno::EOPNOTSUPP),
        };
        let mut answer = Vec::new();
        report.encode_length_delimited(&mut answer);
        if answer.len() > control.output_bytes_max as usize { Err(Errno::E2BIG) } else { Ok(answer.into()) }
    }

    fn requester(&self, call: &Call, ticket: &[u8]) -> Result<Requester> {
        let ids =
            call.ids().or_else(|| self.tickets.ids_of(ticket)).or_else(|| caller::ids(call)).ok_or(Errno::EPERM)?;
        let (owner, groups) = (self.squashed(ids), Caller::of(call).filter(|it| it.uid == ids.0).map(|it| it.groups));
        let has_unknown_groups = groups.as_ref().is_none_or(|it| it.len() > GROUPS_MAX);
        let others = groups.into_iter().flatten().filter(|gid| *gid != 0 || !self.file_system.squashes_root());
        let gids = [owner.gid].into_iter().chain(others.take(GROUPS_MAX)).collect();
        Ok(Requester { uid: owner.uid, gids, has_unknown_groups, top: self.inode(call.node()).0 })
    }

    async fn restore_entry(&self, restore: Restore) -> Result<()> {
        // A metanode that refuses this query would ignore the requester, and restore anything.
        let (subject, requester) = (Some(Subject::OwnSummary(true)), restore.requester.clone());
        self.file_system.report(Query { subject, requester, ..Query::default() }).await.map_err(errno)?;
        let (parent, name) = (InodeId(restore.parent), restore.name.clone());
        let acting = self.file_system.acting_as(restore.requester.as_ref().map(|it| it.uid));
        acting.manage(Change::Restore(restore)).await.map_err(errno)?;
        // The kernel knows nothing of the change. The notification fails if it has not cached the name.
        let _ = self.caches.pages.notify(Notification::Entry(self.caches.node(parent), name.clone())).await;
        let restored = self.file_system.lookup(parent, &name).await.map(|it| it.inode);
        [parent].into_iter().chain(restored).for_each(|inode| self.caches.changed(self.caches.node(inode)));
        Ok(())
    }
}
