//! Requests of clients, from their arrival to their answer. `core::mutating` and `core::reading` decide; this code waits for the read
//! barrier, for recalls and for the log.

use crate::core::cache_groups::Arrival;
use crate::core::excerpts::{self, Censor};
use crate::core::leases::{BLOCKED_LANE, Waited};
use crate::core::ownership::{self, Standing};
use crate::core::{NotLed, mutating, reading};
use crate::hosted::{Context, Hosted, Seat};
use crate::platform::{Platform, Replica};
use crate::sabotage::Sabotage;
use futures::future::join_all;
use holdfast_common::{Incarnation, NodeId, SessionId, Term, VolumeId};
use holdfast_consensus::{Advice, ProposeError, ReadError};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{
    Code, KeepAlive, MutateRequest, MutateResponse, OpenSession, ReadRequest, ReadResponse, SessionKind, mutation,
};
use holdfast_proto::security::Limits;
use holdfast_security::Peer;
use holdfast_table::{Denial, Table, refusal};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval at which a follower checks that the node to which it relays still leads. A silent leader would not say so.
pub const RELAY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const PATH_TEST_TIMEOUT: Duration = Duration::from_secs(1);
const PATH_TEST_INTERVAL_MS: u64 = 2000;

/// The leader to which this follower must relay the request of a client that cannot reach these replicas.
pub fn relay_target<P: Platform>(context: &Context<P>, volume: VolumeId, unreached: &[u64]) -> Option<NodeId> {
    match context.hosted(volume)?.led_term() {
        Err(NotLed::By(_)) if context.sabotage == Sabotage::NothingRelayed => None,
        Err(NotLed::By(leader)) => leader.filter(|leader| unreached.contains(&leader.0)),
        Ok(_) | Err(NotLed::Stopped) => None,
    }
}

/// Called for each relayed request. A leader that can exchange large messages with no majority hands over, because relays fail too.
/// Raft would not notice that while all entries are small.
pub fn check_own_paths<P: Platform>(context: &Arc<Context<P>>, volume: VolumeId) {
    let Some(hosted) = context.hosted(volume).filter(|hosted| hosted.led_term().is_ok()) else { return };
    let now_ms = context.platform.now_ms();
    let postpone = |due_ms| (due_ms <= now_ms).then_some(now_ms + PATH_TEST_INTERVAL_MS);
    if hosted.path_test_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, postpone).is_err() {
        return;
    }
    let shared = Arc::clone(context);
    context.platform.spawn(async move {
        let (platform, status) = (&shared.platform, hosted.group.status());
        let others = status.members.voters.iter().filter(|voter| **voter != status.replica);
        let others = Vec::from_iter(others.map(|voter| voter.node()));
        let results = join_all(others.iter().map(|node| platform.test_path(*node, PATH_TEST_TIMEOUT))).await;
        let has_majority = 2 * (1 + results.iter().filter(|works| **works).count()) > 1 + others.len();
        let successor = others.into_iter().find(|node| platform.known(|known| known.is_alive(*node)));
        if !has_majority && let Some(successor) = successor {
            tracing::warn!(%volume, "large packets to the other replicas are lost; handing over the leadership");
            hosted.group.advise(Advice::Yield(successor));
        }
    });
}

/// A proposal. If its request is given up it goes on as a task: its claim must last until the entry is applied, and no longer.
struct UnderWay<'a, P: Platform> {
    platform: &'a P,
    rest: Option<Pin<Box<dyn Future<Output = MutateResponse> + Send>>>,
}

impl<P: Platform> Drop for UnderWay<'_, P> {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take() {
            self.platform.spawn(async { drop(rest.await) });
        }
    }
}

/// The term in which this replica leads. A refusal is delayed while many clients search for the leader.
async fn led_term<P: Platform>(platform: &P, hosted: &Hosted<P>) -> Result<Term, NotLed> {
    let term = hosted.led_term();
    let delay_ms = if term.is_ok() { None } else { hosted.refusals.lock().delay_ms(platform.now_ms()) };
    let Some(delay_ms) = delay_ms else { return term };
    platform.sleep(Duration::from_millis(delay_ms)).await;
    hosted.led_term()
}

/// Checks that a session is the peer's, and binds it if it has no owner yet.
async fn claim_session<P: Platform>(seat: Seat<'_, P>, session: u64, peer: &Peer) -> Result<(), Denial> {
    let standing = || seat.hosted.table(|table| ownership::standing(table, SessionId(session), peer));
    if *peer == Peer::Open || standing() == Standing::Allowed {
        return Ok(());
    }
    seat.barrier().await.map_err(|_| Code::NotLeader)?;
    if let Standing::Unbound(bind) = standing() {
        Box::pin(seat.propose(mutation::Op::BindSession(bind))).await;
    }
    match standing() {
        Standing::Allowed => Ok(()),
        Standing::Unbound(_) => Err(Code::Unavailable.into()),
        Standing::Refused(denial) => Err(denial),
    }
}

/// `None` unless the peer's credential is restricted.
fn censor<'a, P: Platform>(
    context: &'a Context<P>,
    hosted: &Hosted<P>,
    (volume, session): (u64, u64),
    peer: &Peer,
) -> Option<Censor<'a>> {
    (peer.limits() != Limits::default()).then(|| Censor {
        tickets: &context.tickets,
        volume: VolumeId(volume),
        key: context.platform.known(|known| known.volume_key(VolumeId(volume))),
        is_exempt: hosted.table(|table| excerpts::is_exempt(table, SessionId(session))),
    })
}

/// Answers a mutation that is authorized. It may take effect even if the future is dropped. `level` is the caller's protocol level.
pub async fn mutate<P: Platform>(
    context: &Arc<Context<P>>,
    mut request: MutateRequest,
    peer: &Peer,
    level: u32,
) -> MutateResponse {
    let platform = &context.platform;
    let Some(hosted) = context.hosted_in(VolumeId(request.volume), Incarnation(request.incarnation)) else {
        return refusal(Code::NoSuchVolume);
    };
    let term = match led_term(&context.platform, &hosted).await {
        Ok(term) => term,
        Err(why) => return platform.known(|known| mutating::not_led(&why, known)),
    };
    if let Err(denial) = claim_session(Seat::new(context, &hosted, term), request.session, peer).await {
        return denial.into();
    }
    if let Some(mutation::Op::OpenSession(open)) = request.mutation.as_mut().and_then(|mutation| mutation.op.as_mut()) {
        if open.kind() == SessionKind::LockFence && !peer.is_admin() && !peer.is_delegated() {
            return refusal(Code::NotPermitted);
        }
        ownership::stamp(open, peer);
    }
    let censor = censor(context, &hosted, (request.volume, request.session), peer);
    let admit = |seat: &mut Seat<'_, P>, barrier: Result<(), ReadError>, waited| {
        if peer.is_delegated()
            && barrier.is_ok()
            && let Err(denial) = seat.hosted.table(|table| ownership::check_initial_setting(table, &request))
        {
            return Some(Err(Box::new(denial.into())));
        }
        // Behind the barrier, because a new leader may not have applied the feature level before.
        if let Some(mutation::Op::OpenSession(OpenSession { owner: Some(owner), .. })) =
            request.mutation.as_mut().and_then(|mutation| mutation.op.as_mut())
            && let Err(denial) = excerpts::stamp(
                owner,
                seat.hosted.table(Table::feature_level),
                platform.known(|it| it.has_older_datanodes),
                level,
            )
        {
            return Some(Err(Box::new(denial.into())));
        }
        mutating::admit(seat, &mut request, barrier, waited).transpose()
    };
    let (entry, proposed) = match Seat::new(context, &hosted, term).keep_trying(BLOCKED_LANE, admit).await {
        Ok(admitted) => admitted,
        Err(refusal) => return *refusal,
    };
    let context = Arc::clone(context);
    let proposing = async move {
        let outcome = match (hosted.group.propose(entry.command).await, entry.refusal) {
            (Err(ProposeError::NoSpace), Some(refusal)) => hosted.group.propose(refusal).await,
            (outcome, _) => outcome,
        };
        mutating::conclude(&mut Seat::new(&context, &hosted, term), proposed, outcome)
    };
    let mut under_way = UnderWay { platform, rest: None };
    let mut response = under_way.rest.insert(Box::pin(proposing)).await;
    under_way.rest = None;
    censor.inspect(|censor| censor.grants(response.grants.as_mut()));
    response
}

/// Answers a read that is authorized. `level` is the caller's protocol level.
pub async fn read<P: Platform>(
    context: &Arc<Context<P>>,
    request: ReadRequest,
    peer: &Peer,
    level: u32,
) -> ReadResponse {
    let Some(hosted) = context.hosted(VolumeId(request.volume)) else {
        return reading::refusal(Code::NoSuchVolume);
    };
    let term = match led_term(&context.platform, &hosted).await {
        Ok(term) => term,
        Err(why) => return context.platform.known(|known| reading::not_led(&why, known)),
    };
    if let Err(denial) = claim_session(Seat::new(context, &hosted, term), request.session, peer).await {
        return denial.into();
    }
    let (limits, censor) = (peer.limits(), censor(context, &hosted, (request.volume, request.session), peer));
    if let Some(Op::KeepAlive(op)) = &request.op {
        let needs_remount = op.needs_remount || censor.as_ref().is_some_and(|censor| censor.is_exempt);
        hosted.levels.lock().note(SessionId(request.session), level, needs_remount);
    }
    let mut seat = Seat::new(context, &hosted, term);
    if !reading::reads_all(&request) {
        let lane = reading::lane(&request);
        let mut response = seat
            .keep_trying(lane, |seat, barrier, waited| reading::attempt(seat, &request, limits, barrier, waited))
            .await;
        if !response.sessions.is_empty() {
            hosted.levels.lock().describe(&mut response.sessions);
            hosted.cache_groups.lock().describe(&mut response.sessions, context.platform.now_ms());
        }
        if let Some(Op::KeepAlive(KeepAlive { cache: Some(membership), .. })) = &request.op
            && response.code() == Code::Ok
        {
            let (volume, session, now_ms) = (request.volume, SessionId(request.session), context.platform.now_ms());
            let arrival = Arrival { volume, session, peer, term, now_ms };
            let is_revoked = |credential| context.platform.is_revoked(credential, volume);
            response.roster =
                hosted.cache_groups.lock().note(arrival, (**membership).clone(), is_revoked).map(Box::new);
        }
        censor.inspect(|censor| censor.response(&mut response, matches!(request.op, Some(Op::ReadMap(_)))));
        return response;
    }
    let (context, barrier) = (Arc::clone(context), seat.barrier().await);
    let answering = P::blocking(move || {
        reading::attempt(&mut Seat::new(&context, &hosted, term), &request, limits, barrier, Waited::default())
    });
    answering.await.flatten().unwrap_or_else(|| reading::refusal(Code::Unavailable))
}
