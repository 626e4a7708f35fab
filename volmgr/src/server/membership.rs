//! A volume manager as one of its cluster's nodes: it registers and sends heartbeats to whichever leads, through its own door.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_node::{Complaint, Volmgrs, VolumeManager, is_final};
use holdfast_proto::control::{HeartbeatRequest, RegisterRequest, Role};
use holdfast_security::{Denied, admin_name_of};
use tokio::task::block_in_place;
use tonic::Status;

use super::core::Core;
use super::peers::{Peers, Sender};
use crate::state::Refusal;

/// Interval of heartbeats.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long it waits for a new credential once its own is revoked. A pod replaces one by itself.
const REVOKED_TIMEOUT: Duration = Duration::from_secs(15);
const REMOVED: &str =
    "this volume manager was removed from the cluster, and its credential is revoked; delete its directory";

/// Returns only when this volume manager must serve no more, with the reason: it was removed, or a later start of it was heard. `others` are
/// addresses of volume managers, this one's among them.
pub(super) async fn run(me: Sender, core: Arc<Core>, peers: Arc<Peers>, others: VolumeManager) -> String {
    let mut complaint = Complaint::patient("the volume managers have no reachable leader");
    let mut revoked = Revoked::default();
    let registration = RegisterRequest {
        cluster: me.cluster.to_string(),
        node: me.node.0,
        role: Role::Volmgr.into(),
        address: me.address.clone(),
        generation: me.generation,
        protocol_level: PROTOCOL_LEVEL,
        ..RegisterRequest::default()
    };
    loop {
        match others.register(registration.clone()).await {
            Ok(_) => break,
            Err(status) if is_final(&status) => return status.message().to_owned(),
            Err(status) if revoked.is_lasting(&core, &status) => return REMOVED.to_owned(),
            Err(status) => complaint.about(&status),
        }
        search(&core, &peers, others.known()).await;
        tokio::time::sleep(INTERVAL).await;
    }
    loop {
        let heartbeat = HeartbeatRequest {
            cluster: me.cluster.to_string(),
            node: me.node.0,
            generation: me.generation,
            files: Some(core.files.report()),
            disk_details: vec![core.log_disk.detail()],
            volmgr_plan: core.settled_plan(),
            replica: Some(Box::new(core.replica_report())),
            master_keys: Some(core.key_report()),
            protocol_level: PROTOCOL_LEVEL,
            ..HeartbeatRequest::default()
        };
        match others.heartbeat(heartbeat).await {
            Ok(response) => {
                complaint.end();
                core.files.obey(&response);
                core.told_member(response.keeps_state);
                core.note_current_ids(response.are_ids_current);
                core.note_key_reload(response.key_reload);
            }
            Err(status) if is_final(&status) => return leave(&me, &peers, &others, &status).await,
            Err(status) if revoked.is_lasting(&core, &status) => return REMOVED.to_owned(),
            Err(status) => {
                complaint.about(&status);
                search(&core, &peers, others.known()).await;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The reason to stop after a final refusal. If that is its removal, it erases the CA keys first, and tells the leader.
async fn leave(me: &Sender, peers: &Peers, others: &VolumeManager, refusal: &Status) -> String {
    let is_removed = refusal.message() == Refusal::Removed(me.node).to_string();
    let Some(claims) = me.keyring.claims().filter(|_| is_removed) else { return refusal.message().to_owned() };
    match block_in_place(|| peers.keys.erase().map(|()| peers.keys.admin_name())) {
        Err(error) => tracing::error!(%error, "cannot erase the CA keys"),
        // Other hosts may use copies of it, so unlike `admin-NODE` it cannot simply be revoked. It can obtain the CA keys.
        Ok(Some(admin)) if admin != admin_name_of(me.node.0) => {
            tracing::warn!("the CA keys are erased, but the directory still has the credential '{admin}'");
        }
        Ok(_) => {
            if let Err(status) = holdfast_node::security::confirm_erasure(others, &claims.name).await {
                tracing::warn!(error = status.message(), "cannot confirm that the CA keys are erased");
            }
        }
    }
    REMOVED.to_owned()
}

/// The credential that the others have refused as revoked, and since when. That is how one that was removed while offline learns of it.
#[derive(Default)]
struct Revoked(Option<(u64, Instant)>);

impl Revoked {
    fn is_lasting(&mut self, core: &Core, status: &Status) -> bool {
        let claims = core.keyring.claims().filter(|claims| status.message().contains(&Denied::revoked(claims).0));
        let Some(id) = claims.map(|claims| claims.id).filter(|_| !core.leads()) else { return false };
        self.0.take_if(|(known, _)| *known != id);
        self.0.get_or_insert((id, Instant::now())).1.elapsed() >= REVOKED_TIMEOUT
    }
}

/// Looks for the others. There may be no leader because nobody finds anybody, or one that only the log has heard of.
async fn search(core: &Core, peers: &Peers, known: &Volmgrs) {
    known.suggest(&core.volmgr_addresses());
    peers.greet(known.all()).await;
}
