//! Every method against every kind of peer.

use holdfast_proto::security::{AdminGrant, ClientGrant, NodeGrant, ServiceGrant, ViewerGrant};
use holdfast_proto::{data, lease, meta};

use super::*;

/// The volume that requests name. The client `stranger` and the service `rival` have other volumes.
const VOLUME: u64 = 7;
const NAME: &str = "pvc-a";
/// Every node has this id, so that only its role can be the reason for a denial.
const NODE: u64 = 3;

const ADMINS: &str = "open admin";
const VIEWERS: &str = "open admin viewer volmgr";
const MANAGERS: &str = "open admin service";
const NODES: &str = "volmgr metanode datanode";
const READERS: &str = "open admin client directory squashed read-only";
const WRITERS: &str = "open admin client directory squashed";

fn peers() -> Vec<(&'static str, Peer)> {
    let node = |role: Role| Grant::Node(NodeGrant { role: role.into(), node: NODE });
    let client = |volume, read_only, directory, root_squash| {
        let limits = Some(Limits { directory, root_squash, ..Limits::default() });
        let shares_cache = read_only || volume != VOLUME;
        Grant::Client(ClientGrant { volume, read_only, limits, shares_cache, ..ClientGrant::default() })
    };
    let grants = [
        ("admin", Grant::Admin(AdminGrant {})),
        ("viewer", Grant::Viewer(ViewerGrant {})),
        ("volmgr", node(Role::Volmgr)),
        ("metanode", node(Role::Metanode)),
        ("datanode", node(Role::Datanode)),
        ("service", Grant::Service(ServiceGrant { volumes: "pvc-*".into(), shares_cache: true })),
        ("rival", Grant::Service(ServiceGrant { volumes: "pvc-".into(), shares_cache: false })),
        ("client", client(VOLUME, false, 0, false)),
        ("directory", client(VOLUME, false, 9, false)),
        ("squashed", client(VOLUME, false, 0, true)),
        ("read-only", client(VOLUME, true, 0, false)),
        ("stranger", client(VOLUME + 1, false, 0, false)),
    ];
    let holder = |grant| Peer::Holder(Claims { grant, ..Claims::default() }.into());
    let others = [("open", Peer::Open), ("anonymous", Peer::Anonymous), ("unknown", holder(None))];
    others.into_iter().chain(grants.map(|(name, grant)| (name, holder(Some(grant))))).collect()
}

#[track_caller]
fn check(action: Action<'_>, expected: &str) {
    let allowed = peers().into_iter().filter(|(_, peer)| authorize(peer, action).is_ok()).map(|(name, _)| name);
    assert_eq!(allowed.collect::<Vec<_>>().join(" "), expected, "{action:?}");
}

/// Each row gives variants with the fields that differ from the default, and exactly who is allowed. A table does not compile unless it
/// has every variant, apart from those after `except`, which the test checks in another way.
macro_rules! table {
    ($kind:ident $(except $($other:ident)|+)?, $check:expr; $($($variant:ident $({ $($field:ident: $value:expr),+ })?)|+ => $allowed:expr,)+) => {
        #[allow(unreachable_patterns, reason = "a variant may have several rows")]
        let _is_exhaustive = |request: $kind| match request {
            $($($kind::$other { .. } |)+)? $($($kind::$variant(_))|+)|+ => (),
        };
        $($(
            let request = $kind::$variant(Default::default());
            $(
                let $kind::$variant(mut message) = request else { unreachable!() };
                $(message.$field = $value;)+
                let request = $kind::$variant(message);
            )?
            $check(request, $allowed);
        )+)+
    };
}

/// The stranger and the service have the right too.
#[test]
fn a_cache_group_needs_its_right_for_the_volume() {
    check(Action::Cache(VOLUME), "open admin read-only");
}

#[test]
fn requests_to_volume_managers() {
    let check = |request, allowed| check(Action::Volmgr(&request), allowed);
    let datanode = Role::Datanode.into();
    let duty = holdfast_proto::duty::Report { volume: NAME.into(), ..Default::default() };
    table! { VolmgrRequest except ShowCluster | ListTasks | Security, check;
        Register { role: datanode } | Register { role: datanode, node: NODE } => "open datanode",
        Register { role: datanode, node: NODE + 1 } | Heartbeat { node: NODE + 1 } | Renew { node: NODE + 1 } => "open",
        Shutdown => ADMINS,
        Shutdown { node: NODE } => "open volmgr metanode datanode",
        Shutdown { node: NODE + 1 } => "open",
        Heartbeat { node: NODE } => "open volmgr metanode datanode",
        Heartbeat { node: NODE, tables: vec![Default::default()] } => "open metanode",
        Heartbeat { node: NODE, disks: vec![Default::default()] } => "open datanode",
        ReportDuties { reports: vec![duty] } => "open admin volmgr metanode datanode service",
        Renew { node: NODE } | AllocateGroups | ReplaceMember => "open metanode",
        CreateVolume { name: NAME.into() } | SetVolume { name: NAME.into() } | DeleteVolume { name: NAME.into() } => MANAGERS,
        ChangeStorage { name: NAME.into() } | SetReplicas { name: NAME.into() } => MANAGERS,
        ChangeStorage { name: "home".into() } | SetReplicas { name: "home".into() } => ADMINS,
        SetVolume { name: NAME.into(), new_name: Some("home".into()) } => ADMINS,
        ShowVolume { name: NAME.into() } => "open admin viewer volmgr service",
        ShowVolume { volume: VOLUME } => "open admin viewer volmgr service rival client directory squashed read-only",
        ShowVolume { volume: VOLUME, name: NAME.into() } => VIEWERS,
        ListVolumes | ListDuties => VIEWERS,
        AdoptVolume | Backup => ADMINS,
        RestoreVolume | SetHealing | RemoveNode | LabelNode | LabelDisks | ReplaceMetanode => ADMINS,
        ChangeVolmgrs | Drain | CancelTask | RequireLevel => ADMINS,
    }
    for request in [VolmgrRequest::ShowCluster, VolmgrRequest::ListTasks] {
        check(request, VIEWERS);
    }
}

#[test]
fn requests_about_credentials() {
    let with_tls = peers().into_iter().skip(1).map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    table! { SecurityRequest, |request, allowed| check(Action::Volmgr(&VolmgrRequest::Security(request)), allowed);
        Enable | CreateKey | RevokeKey | Define | Undefine | ReloadMasterKeys | Rewrap => ADMINS,
        GetVolumeKey { volume: VOLUME } => READERS,
        GetStore => "open admin volmgr",
        ListKeys => "open admin service rival",
        Enable { is_new: true } | Require | Rotate | CreateToken | ListAudit => "admin",
        CreateCredential | RenewCredential { name: "web".into() } | RevokeCredential | ListCredentials => "admin",
        RevokeCredential { is_erased: true } => "admin volmgr",
        RevokeCredential { is_erased: true, name: "web".into() } | RevokeCredential { is_erased: true, all_tokens: true } => "admin",
        Enroll | DescribeLogin | RelayLogin | LogIn => &with_tls,
        RenewCredential | Report => NODES,
        RenewCredential { valid_s: 1 } => "",
        Delegate { volume: NAME.into() } => "service",
    }
}

#[test]
fn mutations() {
    use mutation::Op;
    let check = |op, allowed| {
        let mutation = Some(meta::Mutation { op: Some(op), uid: None });
        check(
            Action::Meta(&MetaRequest::Mutate(MutateRequest { volume: VOLUME, mutation, ..Default::default() })),
            allowed,
        );
    };
    table! { Op, check;
        OpenSession | CloseSession => READERS,
        Create | Link | Unlink | Rename | SetAttr | Commit | Fallocate | SetXattr | RemoveXattr | SetAcl => WRITERS,
        Protect | CopyRange | NoteAccesses | ReserveChunks | ReserveQuota | Transact | SetStorage => WRITERS,
        Transact { locking: Some(Box::new(holdfast_proto::meta::Locking { inodes: vec![2], ..Default::default() })) } => ADMINS,
        ReserveInodes | Batch => WRITERS,
        Manage { change: Some(Change::HoldSnapshot(Default::default())) } => "open admin client read-only",
        Manage { change: Some(Change::HoldMounted(1)) } => READERS,
        Import | ChangeHold | Manage => ADMINS,
        Refuse | BindSession | ExpireSessions | ReapOrphans | AddGroups | VacateSlot | SetGroupState => "open",
        ForgetChunks | RaiseFloor | Configure | RaiseFeatureLevel | FreeDead | Swept | AssignSlot | FillSlot => "open",
        TakeChunks | Repack | MoveDisk | ExpireHolds | Maintain | MarkSessions => "open",
    }
}

#[test]
fn a_service_manages_only_snapshots_and_initial_settings_and_only_in_its_volume() {
    let grant = Some(Grant::Client(ClientGrant { volume: VOLUME, is_delegated: true, ..ClientGrant::default() }));
    let service = Peer::Holder(Claims { grant, ..Claims::default() }.into());
    let check = |change: Change, is_allowed| {
        for volume in [VOLUME, VOLUME + 1] {
            let mutation = Some(meta::Mutation { op: Some(mutation::Op::Manage(change.clone().into())), uid: None });
            let request = MetaRequest::Mutate(MutateRequest { volume, mutation, ..Default::default() });
            check(Action::Meta(&request), ADMINS);
            assert_eq!(authorize(&service, Action::Meta(&request)).is_ok(), is_allowed && volume == VOLUME);
        }
    };
    table! { Change except HoldMounted, check;
        ChargePurged => false,
        HoldSnapshot { is_lasting: true } | ReleaseSnapshot { is_lasting: true } | ReleaseSnapshot { session: 1 } => true,
        RaiseBarrier | PassBarrier | TakeSnapshot | DeleteSnapshot => true,
        SetPolicy { trash_s: 1, trash_limit_bytes: 1, trash_yields: true } | SetSchedule { directory: 1, keep_count: 1 } => true,
        SetPolicy { version: 1 } | SetPolicy { mode: 1 } | SetPolicy { has_feed: true } => false,
        SetSchedule { directory: 1 } | SetSchedule { directory: 2, keep_count: 1 } => false,
        SetQuota | RemoveQuota | Restore | Purge | CountQuota | MergeHistory | Dedupe | Tick | NoteUses => false,
        StoreSettings | RetireSnapshot | RemoveNames | CopyNames | SetPurgeRule | WriteOff => false,
    }
}

#[test]
fn a_requester_opens_only_restores_removals_and_personal_queries_to_limited_clients() {
    use holdfast_proto::volume::query::Subject;
    use holdfast_proto::volume::{Query, Removal, Requester, Restore};
    let restore = Change::Restore(Restore { requester: Some(Requester::default()), ..Restore::default() });
    let removal = Change::RemoveNames(Removal { requester: Some(Requester::default()), ..Removal::default() });
    for change in [restore, removal] {
        let mutation = Some(meta::Mutation { op: Some(mutation::Op::Manage(change.into())), uid: None });
        check(
            Action::Meta(&MetaRequest::Mutate(MutateRequest { volume: VOLUME, mutation, ..Default::default() })),
            WRITERS,
        );
    }
    for (subject, allowed) in
        [(Subject::OwnTrash(true), READERS), (Subject::Trash(true), "open admin client read-only")]
    {
        let query = Query { subject: Some(subject), requester: Some(Requester::default()), ..Query::default() };
        let op = Some(read_request::Op::Query(query));
        check(Action::Meta(&MetaRequest::Read(ReadRequest { volume: VOLUME, op, ..Default::default() })), allowed);
    }
}

#[test]
fn reads() {
    use read_request::Op;
    let check = |op, allowed| {
        check(
            Action::Meta(&MetaRequest::Read(ReadRequest { volume: VOLUME, op: Some(op), ..Default::default() })),
            allowed,
        );
    };
    let holding = |rights: Rights| {
        let files = vec![lease::Kept { rights: rights.bits(), ..Default::default() }];
        Some(lease::Attach { files, ..Default::default() })
    };
    table! { Op, check;
        Lookup | GetAttr | Open | ReadDirectory | ReadMap | ReadLink | GetXattr | ListXattr | StatFs => READERS,
        GetGroups | GetNodes | KeepAlive | Watch { attach: holding(Rights::READ) } | Settle | Lock => READERS,
        Open { writes: true } | Watch { attach: holding(Rights::WRITE) } => WRITERS,
        Acquire => WRITERS,
        Resolve | ListKeys | ReadEvents | Query => "open admin client read-only",
        ListSessions | ListLoads => "open admin client",
        ListSessions { client_key: "key".into() } => READERS,
        ListChunks | CheckTable | FindFiles | ListLocks | ListHolds | TryDeletion => ADMINS,
    }
}

#[test]
fn other_requests_to_metanodes() {
    table! { MetaRequest, |request, allowed| check(Action::Meta(&request), allowed);
        Mutate { volume: VOLUME } | Read { volume: VOLUME } => READERS,
        Export { volume: VOLUME } => ADMINS,
        Raft { from: NODE } | Snapshot { from: NODE } => "open metanode",
        Raft { from: NODE + 1 } | Snapshot { from: NODE + 1 } => "open",
    }
}

#[test]
fn requests_to_datanodes() {
    let header = || Some(data::ShardHeader { volume: VOLUME, ..Default::default() });
    let range = |volume| data::ShardRange { volume, ..Default::default() };
    table! { DataRequest, |request, allowed| check(Action::Data(&request), allowed);
        Put { header: header() } | Reserve { volume: VOLUME } => WRITERS,
        Put { header: header(), proof: Some(Default::default()) } => "open datanode",
        Put | Reserve | RecoverDisk => ADMINS,
        Read { ranges: vec![range(VOLUME)] } => "open admin datanode client directory squashed read-only",
        Read | Read { ranges: vec![range(VOLUME), range(VOLUME + 1)] } => "open admin datanode",
        List { volume: VOLUME } | Probe => "open admin metanode",
        Delete { volume: VOLUME } | SetFloor { volume: VOLUME } | DropVolume { volume: VOLUME } => "open metanode",
        Rebuild { volume: VOLUME } | Repack { header: header() } => "open metanode",
    }
}

#[test]
fn actions_without_a_request() {
    for action in [Action::VolmgrRaft(NODE), Action::VolmgrRaft(0), Action::Forward, Action::FetchKeys, Action::Metrics]
    {
        let allowed = match action {
            Action::VolmgrRaft(NODE) => "open volmgr",
            Action::VolmgrRaft(_) => "open",
            Action::Forward | Action::FetchKeys => "volmgr",
            Action::Metrics => VIEWERS,
            Action::Volmgr(_) | Action::Meta(_) | Action::Data(_) | Action::Relay { .. } | Action::Cache(_) => {
                unreachable!("they have tables")
            }
        };
        check(action, allowed);
    }
}

#[test]
fn only_a_replica_relays_the_requests_of_clients_with_a_credential() {
    for (is_replica, has_claims, allowed) in
        [(true, true, "metanode"), (true, false, "open metanode"), (false, true, ""), (false, false, "open")]
    {
        check(Action::Relay { is_replica, has_claims }, allowed);
    }
}
