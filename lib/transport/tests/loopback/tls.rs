//! Mutual TLS, and the limits for each peer.

use holdfast_proto::control::Role;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{AdminGrant, ClientGrant, Mode, NodeGrant, Policy, Withdrawal, Withdrawals};
use holdfast_security::authority::Signer;
use holdfast_security::{Credential, Keyring, Token};
use holdfast_serving::AdmissionLimits;

use super::*;

const ADMIN: Grant = Grant::Admin(AdminGrant {});
const NODE: Grant = Grant::Node(NodeGrant { role: Role::Datanode as i32, node: 5 });

fn issue(signer: &Signer, name: &str, grant: Grant) -> Credential {
    signer.issue(name, grant, 3600, std::slice::from_ref(signer.authority())).unwrap()
}

fn client_of(keyring: impl Into<Keyring>) -> Client {
    Client::with_keyring(IDENTITY, keyring.into(), ClientLimits::default())
}

struct Secure {
    signer: Signer,
    keyring: Keyring,
    probe: Arc<Probe>,
    server: Server,
}

impl Secure {
    fn start() -> Self {
        let (signer, probe) = (Signer::generate(1, None).unwrap(), Arc::new(Probe::default()));
        let (keyring, listener) =
            (Keyring::from(issue(&signer, "node", NODE)), std::net::TcpListener::bind(any()).unwrap());
        let server =
            Server::serve(listener, IDENTITY, keyring.clone(), Arc::clone(&probe), ServerLimits::default()).unwrap();
        Self { signer, keyring, probe, server }
    }

    fn enforce(&self, mode: Mode, revoked: Vec<u64>) {
        self.follow(Policy { mode: mode.into(), revoked, ..Policy::default() });
    }

    fn follow(&self, policy: Policy) {
        let policy = Policy { version: 1, authorities: vec![self.signer.authority().clone()], ..policy };
        self.keyring.set(self.keyring.credential().unwrap(), Some(&policy));
    }

    async fn call(&self, keyring: impl Into<Keyring>) -> Result<(), RpcError> {
        echo(&client_of(keyring), self.server.local_addr(), 1, Bytes::new()).await
    }

    async fn denies(&self, keyring: impl Into<Keyring>, cause: &str) {
        let error = self.call(keyring).await.unwrap_err();
        assert!(error.denial().is_some_and(|text| text.contains(cause)), "'{cause}' is expected: {error}");
    }

    /// A call that has arrived, and is never answered.
    async fn hanging(&self, keyring: impl Into<Keyring>) -> tokio::task::JoinHandle<RpcError> {
        let (client, to, started) =
            (client_of(keyring), self.server.local_addr(), || self.probe.started.load(Ordering::SeqCst));
        let before = started();
        let call =
            tokio::spawn(async move { client.call(to, HANG, &Number::default(), vec![], 3 * LONG).await.unwrap_err() });
        until("the call arrived", || started() > before).await;
        call
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_of_all_sizes_pass_concurrently() {
    let secure = Secure::start();
    let (client, to) = (client_of(issue(&secure.signer, "web", ADMIN)), secure.server.local_addr());
    let bytes: Bytes = (0..=250).cycle().take(BODY_BYTES_MAX as usize).collect();
    let lengths = [0, 1, 16_383, 16_384, 16_385, 262_144, 300_000].repeat(20).into_iter().chain([bytes.len()]);
    let calls = (0..).zip(lengths).map(|(value, length)| {
        let (client, body) = (client.clone(), bytes.slice(..length));
        async move { echo(&client, to, value, body).await.unwrap() }
    });
    calls.collect::<tokio::task::JoinSet<_>>().join_all().await;
}

#[tokio::test]
async fn a_client_without_a_valid_certificate_is_told_the_cause() {
    let secure = Secure::start();
    let (ours, foreign) = ([secure.signer.authority().clone()], Signer::generate(1, None).unwrap());
    secure.denies(Keyring::default(), "requires a credential").await;
    secure.denies(Keyring::joining(&Token::generate(&ours[0]).unwrap()), "requires a credential").await;
    secure.denies(secure.signer.issue("old", ADMIN, -60, &ours).unwrap(), "credential 'old' expired at").await;
    // A CA that the client brings along is not trusted.
    let both = [ours[0].clone(), foreign.authority().clone()];
    secure.denies(foreign.issue("web", ADMIN, 60, &both).unwrap(), "not issued by a current CA").await;
    assert_eq!(secure.probe.started.load(Ordering::SeqCst), 0);
    assert!(secure.keyring.unreported().iter().any(|record| record.denied && record.action.contains("'old' expired")));
}

#[tokio::test]
async fn a_client_accepts_only_a_node_of_its_cluster_and_never_plaintext() {
    let (secure, foreign) = (Secure::start(), Signer::generate(1, None).unwrap());
    secure.denies(issue(&foreign, "web", ADMIN), "unknown CA").await;
    secure.denies(Keyring::joining(&Token::generate(foreign.authority()).unwrap()), "unknown CA").await;
    let web = issue(&secure.signer, "web", ADMIN);
    secure.keyring.set(issue(&secure.signer, "other", ADMIN), None);
    assert!(secure.call(web.clone()).await.unwrap_err().to_string().contains("not that of a datanode"));
    let (open, probe) = server(ServerLimits::default()).await;
    let error = echo(&client_of(web), open.local_addr(), 1, Bytes::new()).await.unwrap_err();
    assert!(error.to_string().contains("does not use TLS"), "{error}");
    assert_eq!([&probe, &secure.probe].map(|it| it.started.load(Ordering::SeqCst)), [0, 0]);
}

#[tokio::test]
async fn a_new_policy_closes_the_connections_that_it_forbids() {
    let secure = Secure::start();
    let web = issue(&secure.signer, "web", ADMIN);
    secure.enforce(Mode::Mixed, vec![]);
    let (plain, held) = (secure.hanging(Keyring::default()).await, secure.hanging(web.clone()).await);
    secure.enforce(Mode::Required, vec![]);
    assert_eq!(plain.await.unwrap(), RpcError::Disconnected);
    secure.call(web.clone()).await.unwrap();
    assert!(!held.is_finished());
    secure.enforce(Mode::Required, vec![web.claims().id]);
    assert_eq!(held.await.unwrap(), RpcError::Disconnected);
    secure.denies(web, "credential 'web' was revoked").await;
}

#[tokio::test]
async fn a_withdrawal_closes_only_the_connections_for_its_volume() {
    let secure = Secure::start();
    let [lost, kept] = [2, 3].map(|volume| {
        issue(&secure.signer, "csi", Grant::Client(ClientGrant { volume, is_delegated: true, ..Default::default() }))
    });
    let held = secure.hanging(lost.clone()).await;
    let all = [&lost, &kept].map(|it| Withdrawal { credentials: vec![it.claims().id], volumes: vec![2] }).into();
    secure.follow(Policy { withdrawals: Some(Withdrawals { all, ..Default::default() }), ..Policy::default() });
    assert_eq!(held.await.unwrap(), RpcError::Disconnected);
    secure.denies(lost, "since that was renamed").await;
    secure.call(kept).await.unwrap();
}

#[tokio::test]
async fn a_connection_ends_when_its_certificate_expires() {
    let secure = Secure::start();
    let brief = secure.signer.issue("brief", ADMIN, 5, std::slice::from_ref(secure.signer.authority())).unwrap();
    assert_eq!(secure.hanging(brief).await.await.unwrap(), RpcError::Disconnected);
}

#[tokio::test]
async fn a_new_ca_is_trusted_through_its_predecessor_until_that_is_dropped() {
    let secure = Secure::start();
    let (old, next) = (issue(&secure.signer, "web", ADMIN), Signer::generate(2, Some(&secure.signer)).unwrap());
    secure.keyring.set(issue(&next, "node", NODE), None);
    secure.denies(old.clone(), "not issued by a current CA").await;
    secure.enforce(Mode::Required, vec![]);
    secure.call(old).await.unwrap();
    secure.call(issue(&next, "web", ADMIN)).await.unwrap();
}

#[tokio::test]
async fn unfinished_handshakes_are_limited_and_do_not_affect_connections() {
    let admission = AdmissionLimits { peer_handshakes_max: 2, ..AdmissionLimits::default() };
    let (server, _) = server(ServerLimits { admission, handshake_timeout: 6 * LONG, ..ServerLimits::default() }).await;
    let (client, to) = (client(), server.local_addr());
    echo(&client, to, 1, Bytes::new()).await.unwrap();
    let _silent = (TcpStream::connect(to).await.unwrap(), TcpStream::connect(to).await.unwrap());
    let mut third = TcpStream::connect(to).await.unwrap();
    assert_eq!(tokio::time::timeout(LONG, third.read(&mut [0])).await.unwrap().unwrap(), 0);
    echo(&client, to, 2, Bytes::new()).await.unwrap();
}

#[tokio::test]
async fn the_connections_of_one_address_share_its_limits() {
    let admission = AdmissionLimits { peer_connections_max: 2, ..AdmissionLimits::default() };
    let (server, probe) =
        server(ServerLimits { admission, in_flight_per_peer_max: 1, ..ServerLimits::default() }).await;
    let (second, to) = (client(), server.local_addr());
    tokio::spawn(async move { client().call(to, HANG, &Number::default(), vec![], 6 * LONG).await });
    until("the call arrived", || probe.started.load(Ordering::SeqCst) == 1).await;
    assert_eq!(echo(&second, to, 1, Bytes::new()).await, Err(RpcError::Refused(Refusal::Overloaded)));
    let reason = HandshakeError::TooManyConnections;
    assert_eq!(echo(&client(), to, 1, Bytes::new()).await, Err(RpcError::Handshake { to, reason }));
}
