//! The volume managers as nodes call them: gRPC, with a deadline on every call, and the next one when one does not answer.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use backon::Retryable;
use holdfast_common::{Backoff, build};
use holdfast_control::{BadAddress, Duties, Volmgrs};
use holdfast_proto::clock::Sample;
use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::nodes_client::NodesClient;
use holdfast_proto::control::{
    AllocateGroupsRequest, AllocateGroupsResponse, Build, HeartbeatRequest, HeartbeatResponse, RegisterRequest,
    RegisterResponse, RenewRequest, ReplaceMemberRequest, ReplaceMemberResponse, ShutdownProgress, ShutdownRequest,
};
use holdfast_proto::node::KnownVolmgrs;
use holdfast_security::Keyring;
use holdfast_transport::Client;
use parking_lot::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::complaint::Complaint;
use crate::paths::{self, Paths};
use crate::superblock::{self, Kind};
use crate::witness::WitnessFile;

/// Longest wait for an answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait while there are others to ask: a node that is silent for two of these counts as dead.
const TRY_TIMEOUT: Duration = Duration::from_millis(1500);
/// Largest answer to a heartbeat: it names every disk.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// File with the addresses that were heard last, so that a node finds its cluster when those that it was configured with are gone.
const REMEMBERED: Kind = Kind::file("volmgrs", *b"HFVOLMGS", 64 << 10, "a node directory");

/// Connects when first called, and again whenever the connection broke.
#[derive(Clone, Debug)]
pub struct VolumeManager {
    volmgrs: Volmgrs,
    /// Replaced when whoever is at its other end does not help, or when the keyring is past this epoch.
    channel: Arc<Mutex<(Channel, u64)>>,
    /// The number of the last heartbeat response.
    last_response: Arc<AtomicU64>,
    /// Directory in which addresses are remembered.
    home: Option<PathBuf>,
    witness: Arc<WitnessFile>,
    duties: Duties,
    paths: Arc<Mutex<Paths>>,
}

impl VolumeManager {
    /// # Errors
    /// The text names no volume managers.
    pub fn new(addresses: &str, keyring: &Keyring) -> Result<Self, BadAddress> {
        let volmgrs = addresses.parse::<Volmgrs>()?.with_keyring(keyring);
        let channel = Arc::new(Mutex::new((volmgrs.channel(CALL_TIMEOUT), keyring.epoch())));
        Ok(Self {
            volmgrs,
            channel,
            last_response: Arc::default(),
            home: None,
            witness: Arc::default(),
            duties: Duties::default(),
            paths: Arc::default(),
        })
    }

    /// One that remembers in a node's directory which volume managers there are. Blocks.
    ///
    /// # Errors
    /// The text names no volume managers.
    pub fn remembered_in(home: &Path, addresses: &str, keyring: &Keyring) -> Result<Self, BadAddress> {
        let all = [vec![addresses.to_owned()], remembered_addresses(home)].concat();
        let witness = Arc::new(WitnessFile::load(home));
        Ok(Self { home: Some(home.to_owned()), witness, ..Self::new(&all.join(","), keyring)? })
    }

    /// Those that are known.
    #[must_use]
    pub fn known(&self) -> &Volmgrs {
        &self.volmgrs
    }

    /// The node's background duties, which every heartbeat reports.
    #[must_use]
    pub fn duties(&self) -> &Duties {
        &self.duties
    }

    /// Tests the paths to the nodes of other hosts, first those on which `client` fails. Heartbeats report the broken ones.
    pub async fn watch_paths(&self, own: SocketAddr, client: &Client) -> Infallible {
        paths::watch(&self.paths, own.ip(), client).await
    }

    /// The node's credential and policy.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        self.volmgrs.keyring()
    }

    /// Makes a volume manager's requests carry the epoch of its group.
    pub fn set_epoch(&self, epoch: u64) {
        self.witness.set_epoch(epoch);
    }

    fn pass_over(&self) {
        self.volmgrs.pass_over();
        self.channel.lock().0 = self.volmgrs.channel(CALL_TIMEOUT);
    }

    fn current_channel(&self) -> Channel {
        let (mut channel, epoch) = (self.channel.lock(), self.keyring().epoch());
        if channel.1 != epoch {
            *channel = (self.volmgrs.channel(CALL_TIMEOUT), epoch);
        }
        channel.0.clone()
    }

    /// Has one of them answer. Every request may safely be repeated.
    pub(crate) async fn ask<T>(
        &self,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let has_others = self.volmgrs.all().len() > 1;
        let channel = self.current_channel();
        // The channel's own timeout does not cover waiting for a connection.
        let answer =
            match tokio::time::timeout(if has_others { TRY_TIMEOUT } else { CALL_TIMEOUT }, call(channel)).await {
                Ok(answer) => answer.map(Response::into_inner),
                Err(_) => Err(Status::unavailable(format!("no volume manager at {} responded in time", self.volmgrs))),
            };
        let is_silent = |status: &Status| {
            matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Unauthenticated
            )
        };
        // Another cluster may have a known address by now: no reason to leave one's own.
        let is_stranger = |status: &Status| status.code() == Code::PermissionDenied;
        if has_others && answer.as_ref().is_err_and(|status| is_silent(status) || is_stranger(status)) {
            self.pass_over();
        }
        answer.map_err(|status| match has_others && is_stranger(&status) {
            true => Status::unavailable(status.message()),
            false => self.volmgrs.explain(status),
        })
    }

    /// Takes in which volume managers there are.
    async fn learn(&self, told: &[String]) {
        let Some(home) = self.home.clone().filter(|_| self.volmgrs.learn(told)) else { return };
        let known = KnownVolmgrs { addresses: self.volmgrs.all() };
        let saving = tokio::task::spawn_blocking(move || {
            if let Err(error) = superblock::write(&home, REMEMBERED, &known) {
                tracing::warn!(%error, "cannot save the volume manager addresses");
            }
        });
        // A hung disk must not stop the heartbeats.
        let _ = tokio::time::timeout(TRY_TIMEOUT, saving).await;
    }

    /// Says who and where a node is.
    ///
    /// # Errors
    /// What the volume manager answered, or `Unavailable`.
    pub async fn register(&self, request: RegisterRequest) -> Result<RegisterResponse, Status> {
        let request = RegisterRequest { witness: Some(self.witness.for_request()), ..request };
        let answer = self.ask(async |channel| NodesClient::new(channel).register(request).await).await;
        answer.inspect_err(|status| self.witness.note_refusal(status))
    }

    /// Registers again and again until the volume manager answers. `request` is made anew each time; `complaint` is told
    /// each time why there is no answer.
    ///
    /// # Errors
    /// The volume manager refuses for good ([`is_final`]).
    pub async fn register_at_last<F: Future<Output = RegisterRequest>>(
        &self,
        request: impl Fn() -> F,
        complaint: &mut Complaint,
    ) -> Result<RegisterResponse, Status> {
        let attempt = || async { self.register(request().await).await };
        attempt.retry(Backoff::PROMPT).when(|it| !is_final(it)).notify(|status, _| complaint.about(status)).await
    }

    /// Says how a node is, and hears what it is to do.
    ///
    /// # Errors
    /// What the volume manager answered, or `Unavailable`.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<HeartbeatResponse, Status> {
        let client = |channel| NodesClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let (response, sent) = (self.last_response.load(Ordering::Relaxed), Instant::now());
        let clock = Some(Sample { time_ns: holdfast_security::now_ns(), response });
        let build = Some(Box::new(Build { version: build::VERSION.into(), commit: build::commit().map(Into::into) }));
        let request = HeartbeatRequest { clock, build, duties: self.duties.reports(), ..request };
        let broken_paths = self.paths.lock().broken();
        let request = HeartbeatRequest { witness: Some(self.witness.for_request()), broken_paths, ..request };
        let answer = self.ask(async |channel| client(channel).heartbeat(request).await).await;
        let mut answer = answer.inspect_err(|status| self.witness.note_refusal(status))?;
        self.witness.learn(answer.witness.as_deref(), &self.duties).inspect_err(|_| self.pass_over())?;
        self.last_response.store(answer.number, Ordering::Relaxed);
        self.paths.lock().learn(&answer.nodes);
        self.learn(&answer.volmgrs).await;
        if sent.elapsed() > CALL_TIMEOUT {
            // This process has stalled, so the time is outdated.
            answer.time_ns = 0;
        }
        Ok(answer)
    }

    /// Announces that a node is about to stop.
    ///
    /// # Errors
    /// What the volume manager answered, or `Unavailable`.
    pub async fn announce_stop(&self, request: ShutdownRequest) -> Result<ShutdownProgress, Status> {
        self.ask(async |channel| AdminClient::new(channel).shutdown(request).await).await
    }

    /// Asks for block groups for a table.
    ///
    /// # Errors
    /// What the volume manager answered, or `Unavailable`.
    pub async fn allocate_groups(&self, request: AllocateGroupsRequest) -> Result<AllocateGroupsResponse, Status> {
        self.ask(async |channel| NodesClient::new(channel).allocate_groups(request).await).await
    }

    /// Asks for a disk that takes the place of a lost one in a block group.
    ///
    /// # Errors
    /// What the volume manager answered, or `Unavailable`.
    pub async fn replace_member(&self, request: ReplaceMemberRequest) -> Result<ReplaceMemberResponse, Status> {
        self.ask(async |channel| NodesClient::new(channel).replace_member(request).await).await
    }

    /// Has a metanode's replicas give way to new ones.
    ///
    /// # Errors
    /// The volume manager's refusal, or `Unavailable`.
    pub async fn renew(&self, request: RenewRequest) -> Result<(), Status> {
        self.ask(async |channel| NodesClient::new(channel).renew(request).await).await.map(drop)
    }
}

/// The volume managers that the node in a directory has heard of last. Blocks.
pub(crate) fn remembered_addresses(home: &Path) -> Vec<String> {
    superblock::read::<KnownVolmgrs>(home, REMEMBERED).map(|known| known.addresses).unwrap_or_default()
}

/// Whether the volume manager understood and will not change its mind: another cluster, an unknown node, a cloned one.
#[must_use]
pub fn is_final(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument | Code::PermissionDenied)
}
