//! Authorization of every request to every server. Pure.
//!
//! The matches over requests have no wildcard, so a new method does not compile until it is decided here. What depends on a table's contents
//! (sessions, directories, root squash) is decided in `lib/table/src/guards/access.rs`.

use holdfast_common::{InodeId, Rights};
use holdfast_proto::control::Role;
use holdfast_proto::meta::{MutateRequest, ReadRequest, mutation, read_request};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Claims, Limits};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Policy};
use holdfast_proto::{DataRequest, MetaRequest, SecurityRequest, VolmgrRequest, pattern_covers};

use crate::peer::{Denied, Peer};

/// Anything that a peer can ask of a server.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// A request to the leading volume manager.
    Volmgr(&'a VolmgrRequest),
    /// Raft messages or a snapshot from the volume manager with this id.
    VolmgrRaft(u64),
    /// Forwards a request in another peer's name.
    Forward,
    /// Reads the private keys of the CAs.
    FetchKeys,
    /// A request to a metanode.
    Meta(&'a MetaRequest),
    /// Relays a client's request to a metanode. `is_replica`: the sender has a replica of that volume. `has_claims`: the client has a
    /// credential.
    #[allow(missing_docs)]
    Relay { is_replica: bool, has_claims: bool },
    /// A request to a datanode.
    Data(&'a DataRequest),
    /// Joins a cache group of this volume, or reads from one of its members.
    Cache(u64),
    /// Reads the metrics endpoint.
    Metrics,
}

/// Whether the action is allowed, and its name for the message.
type Verdict = (bool, &'static str);

/// Decides whether a peer may do something.
///
/// # Errors
/// [`Denied`], which names the credential and the action.
pub fn authorize(peer: &Peer, action: Action<'_>) -> Result<(), Denied> {
    let who = Who(peer);
    let (is_allowed, what) = match action {
        Action::Volmgr(request) => volmgr(who, request),
        Action::VolmgrRaft(from) => (who.is_node(from) && who.is(Role::Volmgr), "send these Raft messages"),
        Action::Forward => (!who.is_open() && who.is(Role::Volmgr), "forward requests"),
        Action::FetchKeys => (!who.is_open() && who.is(Role::Volmgr), "read the CA keys"),
        Action::Meta(request) => metanode(who, request),
        Action::Relay { is_replica, has_claims } => {
            (if who.is_open() { !has_claims } else { is_replica && who.is(Role::Metanode) }, "relay this request")
        }
        Action::Data(request) => datanode(who, request),
        Action::Cache(volume) => (
            who.is_admin() || (who.reads(volume) && peer.claims().is_some_and(Claims::shares_cache)),
            "join a cache group of this volume",
        ),
        Action::Metrics => (who.views(), "read metrics"),
    };
    match peer.claims() {
        _ if is_allowed => Ok(()),
        Some(claims) => {
            Err(Denied(format!("{} credential '{}' ({}) may not {what}", claims.kind(), claims.name, claims.scope())))
        }
        None => Err(Denied(format!("a credential is required to {what}; see 'holdfast security --help'"))),
    }
}

/// The rights of a peer. An open peer has all of them.
#[derive(Clone, Copy)]
struct Who<'a>(&'a Peer);

impl<'a> Who<'a> {
    fn grant(self) -> Option<&'a Grant> {
        self.0.claims()?.grant.as_ref()
    }

    fn is_open(self) -> bool {
        *self.0 == Peer::Open
    }

    fn is_admin(self) -> bool {
        self.0.is_admin()
    }

    fn is(self, role: Role) -> bool {
        self.is_open() || matches!(self.grant(), Some(Grant::Node(node)) if node.role() == role)
    }

    fn is_node(self, id: u64) -> bool {
        self.is_open() || matches!(self.grant(), Some(Grant::Node(node)) if node.node == id)
    }

    /// A volume manager reads the status for its metrics.
    fn views(self) -> bool {
        self.is_admin() || self.is(Role::Volmgr) || matches!(self.grant(), Some(Grant::Viewer(_)))
    }

    fn manages(self, volume: &str) -> bool {
        self.is_admin()
            || matches!(self.grant(), Some(Grant::Service(service)) if pattern_covers(&service.volumes, volume))
    }

    fn reads(self, volume: u64) -> bool {
        self.is_admin() || matches!(self.grant(), Some(Grant::Client(client)) if client.volume == volume)
    }

    fn writes(self, volume: u64) -> bool {
        self.reads(volume) && !self.0.claims().and_then(Claims::client).is_some_and(|client| client.read_only)
    }
}

fn volmgr(who: Who<'_>, request: &VolmgrRequest) -> Verdict {
    use VolmgrRequest as Request;
    match request {
        Request::Register(it) => (who.is(it.role()) && (it.node == 0 || who.is_node(it.node)), "register as this node"),
        Request::Heartbeat(it) => {
            let is_plausible = ((it.tables.is_empty() && it.copies.is_empty()) || who.is(Role::Metanode))
                && (it.disks.is_empty() || who.is(Role::Datanode));
            (who.is_node(it.node) && is_plausible, "send this heartbeat")
        }
        Request::Shutdown(it) if it.node == 0 => (who.is_admin(), "administer the cluster"),
        Request::Shutdown(it) => (who.is_node(it.node), "announce the stop of this node"),
        Request::Renew(it) => (who.is_node(it.node) && who.is(Role::Metanode), "discard this metanode's replicas"),
        Request::AllocateGroups(_) | Request::ReplaceMember(_) => (who.is(Role::Metanode), "change block groups"),
        Request::CreateVolume(it) => (who.manages(&it.name), "create this volume"),
        Request::SetVolume(it) => {
            (who.manages(&it.name) && it.new_name.iter().all(|name| who.manages(name)), "change this volume")
        }
        Request::ChangeStorage(it)
            if it.set_class.iter().filter_map(|it| it.store.as_ref()).any(|it| !it.is_empty()) =>
        {
            (who.is_admin(), "use an object store")
        }
        Request::ChangeStorage(it) => (who.manages(&it.name), "change this volume"),
        Request::SetReplicas(it) => (who.manages(&it.name), "change this volume"),
        Request::DeleteVolume(it) => (who.manages(&it.name), "delete this volume"),
        // The server falls back from the id to the name, so the part that was not checked must be empty.
        Request::ShowVolume(it) => {
            let is_own = (it.volume == 0 && who.manages(&it.name)) || (it.name.is_empty() && who.reads(it.volume));
            // The server hides the volumes outside a service's pattern.
            let is_filtered = it.name.is_empty() && matches!(who.grant(), Some(Grant::Service(_)));
            (who.views() || is_own || is_filtered, "look up this volume")
        }
        // Not for clients: administrators act on these texts.
        Request::ReportDuties(it) => {
            let is_node = matches!(who.grant(), Some(Grant::Node(_)));
            let is_service = matches!(who.grant(), Some(Grant::Service(_)))
                && it.reports.iter().all(|report| report.volume.is_empty() || who.manages(&report.volume));
            (who.is_admin() || is_node || is_service, "report these duties")
        }
        Request::ListVolumes(_) | Request::ShowCluster | Request::ListTasks | Request::ListDuties(_) => {
            (who.views(), "read the cluster status")
        }
        Request::RestoreVolume(_)
        | Request::AdoptVolume(_)
        | Request::Backup(_)
        | Request::SetHealing(_)
        | Request::RemoveNode(_)
        | Request::LabelNode(_)
        | Request::LabelDisks(_)
        | Request::ReplaceMetanode(_)
        | Request::ChangeVolmgrs(_)
        | Request::Drain(_)
        | Request::CancelTask(_)
        | Request::RequireLevel(_) => (who.is_admin(), "administer the cluster"),
        Request::Security(request) => security(who, request),
    }
}

/// Open peers are refused certificates and tokens: what they obtained would outlast the time in which the cluster is open.
fn security(who: Who<'_>, request: &SecurityRequest) -> Verdict {
    use SecurityRequest as Request;
    let (is_admin, is_node) =
        (matches!(who.grant(), Some(Grant::Admin(_))), matches!(who.grant(), Some(Grant::Node(_))));
    match request {
        Request::Enable(it) => (is_admin || (who.is_open() && !it.is_new), "enable security"),
        Request::Enroll(_) => (!who.is_open(), "enroll without TLS"),
        Request::DescribeLogin(_) | Request::RelayLogin(_) | Request::LogIn(_) => {
            (!who.is_open(), "log in without TLS")
        }
        Request::RenewCredential(it) if it.name.is_empty() => (is_node && it.valid_s == 0, "renew itself"),
        Request::Delegate(it) => (!who.is_admin() && who.manages(&it.volume), "use this volume as a service"),
        Request::Report(_) => (is_node, "report as a node"),
        Request::CreateKey(_) | Request::RevokeKey(_) => (who.is_admin(), "manage S3 keys"),
        Request::Define(_) | Request::Undefine(_) => (who.is_admin(), "manage policies and roles"),
        Request::ListKeys(_) => (who.is_admin() || matches!(who.grant(), Some(Grant::Service(_))), "read S3 keys"),
        // Only a cluster that refuses open peers has volume keys.
        Request::GetVolumeKey(it) => (who.reads(it.volume), "read the key of this volume"),
        Request::GetStore(_) => (who.is_admin() || who.is(Role::Volmgr), "read the key of a store"),
        Request::ReloadMasterKeys(_) | Request::Rewrap(_) => (who.is_admin(), "manage master keys"),
        Request::ListAudit(_) => (is_admin, "read the audit log"),
        Request::RevokeCredential(it) if it.is_erased && !it.all_tokens => {
            let is_own = who.is(Role::Volmgr) && who.0.claims().is_some_and(|claims| claims.name == it.name);
            (is_admin || is_own, "manage credentials")
        }
        Request::Require(_)
        | Request::Rotate(_)
        | Request::CreateToken(_)
        | Request::CreateCredential(_)
        | Request::RenewCredential(_)
        | Request::RevokeCredential(_)
        | Request::ListCredentials(_) => (is_admin, "manage credentials"),
    }
}

fn metanode(who: Who<'_>, request: &MetaRequest) -> Verdict {
    match request {
        MetaRequest::Mutate(request) => mutate(who, request),
        MetaRequest::Read(request) => read(who, request),
        MetaRequest::Export(_) => (who.is_admin(), "export metadata"),
        MetaRequest::Raft(it) => (who.is_node(it.from) && who.is(Role::Metanode), "send these Raft messages"),
        MetaRequest::Snapshot(it) => (who.is_node(it.from) && who.is(Role::Metanode), "send this Raft snapshot"),
    }
}

fn mutate(who: Who<'_>, request: &MutateRequest) -> Verdict {
    use mutation::Op;
    let volume = request.volume;
    // The table refuses an operation that it does not know.
    let Some(op) = request.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) else {
        return (who.reads(volume), "use this volume");
    };
    match op {
        Op::OpenSession(open) if open.tenure.is_some() => {
            (who.writes(volume) && who.0.limits() == Limits::default(), "use this volume exclusively")
        }
        Op::OpenSession(_) | Op::CloseSession(_) => (who.reads(volume), "mount this volume"),
        // Root on a client host can read the mount's credential.
        Op::Transact(op) if !op.locked().is_empty() || op.bypasses_governance() => {
            (who.is_admin() || (who.0.is_delegated() && who.writes(volume)), "set or bypass Object Lock")
        }
        Op::Create(_)
        | Op::Link(_)
        | Op::Unlink(_)
        | Op::Rename(_)
        | Op::SetAttr(_)
        | Op::Commit(_)
        | Op::Fallocate(_)
        | Op::SetXattr(_)
        | Op::RemoveXattr(_)
        | Op::SetAcl(_)
        | Op::Protect(_)
        | Op::SetStorage(_)
        | Op::CopyRange(_)
        | Op::NoteAccesses(_)
        | Op::Transact(_)
        | Op::ReserveChunks(_)
        | Op::ReserveInodes(_)
        | Op::Batch(_)
        | Op::ReserveQuota(_) => (who.writes(volume), "write to this volume"),
        Op::Manage(op) if op.limited_to().is_some() => (who.writes(volume), "write to this volume"),
        Op::Import(_) | Op::ChangeHold(_) => (who.is_admin(), "back up or restore metadata"),
        // Like an open file, such a hold ends with the caller's session.
        Op::Manage(Manage { change: Some(Change::HoldSnapshot(hold) | Change::ReleaseSnapshot(hold)) })
            if !hold.is_lasting && hold.session == 0 =>
        {
            (who.reads(volume) && who.0.limits() == Limits::default(), "hold the snapshots of this volume")
        }
        Op::Manage(Manage { change: Some(Change::HoldMounted(_)) }) => (who.reads(volume), "mount this volume"),
        // When the service obtained this certificate, it could have deleted the whole volume.
        Op::Manage(Manage {
            change:
                Some(
                    Change::RaiseBarrier(_)
                    | Change::PassBarrier(_)
                    | Change::TakeSnapshot(_)
                    | Change::HoldSnapshot(_)
                    | Change::ReleaseSnapshot(_)
                    | Change::DeleteSnapshot(_),
                ),
        }) if who.0.is_delegated() => (who.writes(volume), "manage the snapshots of this volume"),
        // Only while it creates the volume, which `metanode/src/core/ownership.rs` checks.
        Op::Manage(Manage { change: Some(change) }) if who.0.is_delegated() && is_initial_setting(change) => {
            (who.writes(volume), "set up this volume")
        }
        Op::Manage(_) => (who.is_admin(), "manage modes, quotas, trash and snapshots"),
        // The table refuses these from open peers too.
        Op::Refuse(_) | holdfast_proto::leader_only!() => (who.is_open(), "send an internal operation"),
    }
}

/// Whether a change only sets the trash or a schedule of the whole volume. A table accepts a policy of version 0 only as its first.
fn is_initial_setting(change: &Change) -> bool {
    match change {
        Change::SetPolicy(it) => {
            Policy { trash_s: 0, trash_limit_bytes: 0, trash_yields: false, ..it.clone() } == Policy::default()
        }
        Change::SetSchedule(it) => it.directory == InodeId::ROOT.0 && it.keep_count > 0,
        _ => false,
    }
}

fn read(who: Who<'_>, request: &ReadRequest) -> Verdict {
    use read_request::Op;
    let volume = request.volume;
    let is_for_writing = |rights: u32| rights & !(Rights::READ | Rights::CACHE).bits() != 0;
    match &request.op {
        Some(Op::Open(open)) if open.writes => (who.writes(volume), "write to this volume"),
        Some(Op::Watch(watch)) if watch.attach.iter().flat_map(|it| &it.files).any(|it| is_for_writing(it.rights)) => {
            (who.writes(volume), "write to this volume")
        }
        Some(Op::Acquire(_)) => (who.writes(volume), "use asyncdirs on this volume"),
        Some(
            Op::Lookup(_)
            | Op::GetAttr(_)
            | Op::Open(_)
            | Op::ReadDirectory(_)
            | Op::ReadMap(_)
            | Op::ReadLink(_)
            | Op::GetXattr(_)
            | Op::ListXattr(_)
            | Op::StatFs(_)
            | Op::GetGroups(_)
            | Op::GetNodes(_)
            | Op::KeepAlive(_)
            | Op::Watch(_)
            | Op::Settle(_)
            | Op::Lock(_),
        )
        | None => (who.reads(volume), "read this volume"),
        Some(Op::ListSessions(op)) if !op.client_key.is_empty() => (who.reads(volume), "read this volume"),
        // A gateway deletes no bucket that is mounted.
        Some(Op::ListSessions(_) | Op::ListLoads(_)) => {
            (who.writes(volume) && who.0.limits() == Limits::default(), "list the clients of this volume")
        }
        Some(Op::Query(op)) if op.limited_to().is_some() => (who.reads(volume), "read this volume"),
        // These are not checked step by step.
        Some(Op::ReadEvents(_) | Op::Query(_)) => (
            who.reads(volume) && who.0.limits() == Limits::default(),
            "list the changes, snapshots, trash or quotas of this volume",
        ),
        Some(Op::Resolve(_) | Op::ListKeys(_)) => {
            (who.reads(volume) && who.0.limits() == Limits::default(), "walk paths in this volume")
        }
        Some(
            Op::ListChunks(_)
            | Op::CheckTable(_)
            | Op::FindFiles(_)
            | Op::ListLocks(_)
            | Op::ListHolds(_)
            | Op::TryDeletion(_),
        ) => (who.is_admin(), "inspect a whole volume"),
    }
}

fn datanode(who: Who<'_>, request: &DataRequest) -> Verdict {
    match request {
        // A proof counts only from a node: anyone could learn the cluster secret while the cluster was open.
        DataRequest::Put(it) if it.proof.is_some() => (who.is(Role::Datanode), "write repacked shards"),
        DataRequest::Put(it) => {
            (who.writes(it.header.as_ref().map_or(0, |header| header.volume)), "write shards of this volume")
        }
        DataRequest::Reserve(it) => (who.writes(it.volume), "reserve space for this volume"),
        DataRequest::Read(it) => {
            let is_own = !it.ranges.is_empty() && it.ranges.iter().all(|range| who.reads(range.volume));
            (who.is_admin() || who.is(Role::Datanode) || is_own, "read shards of this volume")
        }
        DataRequest::List(_) | DataRequest::Probe(_) => {
            (who.is_admin() || who.is(Role::Metanode), "list disks and shards")
        }
        DataRequest::RecoverDisk(_) => (who.is_admin(), "recover disks"),
        DataRequest::Delete(_)
        | DataRequest::SetFloor(_)
        | DataRequest::DropVolume(_)
        | DataRequest::Rebuild(_)
        | DataRequest::Repack(_) => (who.is(Role::Metanode), "delete or rebuild shards"),
    }
}

#[cfg(test)]
mod tests;
