//! The limits of each port. The connections come from loopback addresses that the cluster does not use.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use holdfast_proto::method;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, claims};
use holdfast_transport::{Client, ClientLimits, Identity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

use super::expect_health;

pub(super) const CLAIMS: &[Claim] = &claims![120 => one_address_reaches_its_limits_of_handshakes_and_connections];
pub(super) const LONG_CLAIMS: &[Claim] = &claims![600 => each_port_reaches_its_limits_of_handshakes_and_connections];

/// Free, because the suite has its own network namespace.
const METRICS: &str = "127.0.0.1:7409";
/// The connections that the cluster itself may have to one port.
const OWN_CONNECTIONS_MAX: usize = 16;
/// The preface of HTTP/2, and empty settings.
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The setting that allows 1,024 requests at once. A connection beyond the limit gets two, to be told the reason.
const HTTP2_STREAMS: &[u8] = &[0, 3, 0, 0, 4, 0];

struct Port {
    role: &'static str,
    address: SocketAddr,
    /// Of one address, and of all.
    handshakes: (usize, usize),
    connections: (usize, usize),
    /// The client's first bytes. The reply on an accepted connection contains `welcome`.
    greeting: Vec<u8>,
    welcome: Vec<u8>,
}

impl Port {
    fn welcomed(&self, mut stream: TcpStream) -> Option<TcpStream> {
        let mut answer = [0; 512];
        let length = stream.read(&mut answer).ok()?;
        answer[..length].windows(self.welcome.len()).any(|part| part == self.welcome).then_some(stream)
    }
}

struct Ports {
    cluster: Cluster,
    runtime: Runtime,
    all: [Port; 4],
}

impl Ports {
    fn new() -> Self {
        let (_, descriptors_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, descriptors_max, descriptors_max).unwrap();
        let mut cluster = Cluster::prepare(&[
            "--open",
            "--metanodes",
            "1",
            "--datanodes",
            "2",
            "--code",
            "1+1",
            "--metrics",
            METRICS,
        ]);
        cluster.set_descriptors_max(11_000);
        cluster.up();
        let runtime = Runtime::new().unwrap();
        let hello = hello_of(&cluster, &runtime);
        let node = |role, greeting: &[u8], welcome: &[u8]| Port {
            role,
            address: cluster.ready().processes.iter().find(|it| it.role == role).unwrap().address.parse().unwrap(),
            handshakes: (550, 1100),
            connections: (3300, 4400),
            greeting: greeting.to_vec(),
            welcome: welcome.to_vec(),
        };
        let metrics = Port {
            role: "metrics",
            address: METRICS.parse().unwrap(),
            handshakes: (32, 256),
            connections: (32, 64),
            greeting: b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            welcome: b"HTTP/1.1 404".to_vec(),
        };
        // Both sides of a connection say the same hello.
        let all = [
            node("volmgr", HTTP2_GREETING, HTTP2_STREAMS),
            node("metanode", &hello, &hello),
            node("datanode", &hello, &hello),
            metrics,
        ];
        Self { cluster, runtime, all }
    }

    fn connect(&self, port: &Port, host: usize) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 1, u8::try_from(host).unwrap() + 1], 0).into()).unwrap();
        let stream = self.runtime.block_on(socket.connect(port.address)).unwrap().into_std().unwrap();
        stream.set_nonblocking(false).and_then(|()| stream.set_read_timeout(Some(seconds(30)))).unwrap();
        stream
    }

    /// Opens `count` silent connections, at most `per_host` from one address. Only the last may be closed.
    /// On a busy machine the first ones time out meanwhile, so it tries again.
    fn expect_handshakes(&self, port: &Port, count: usize, per_host: usize, last_host: usize) {
        wait::for_state(&format!("{} holds {count} handshakes", port.role), seconds(60), || {
            let held: Vec<TcpStream> = (0..count).map(|number| self.connect(port, number / per_host)).collect();
            let is_closed = self.connect(port, last_host).read(&mut [0]).is_ok_and(|length| length == 0);
            is_closed && held.iter().all(is_open)
        });
    }

    fn establish(&self, port: &Port, host: usize) -> Option<TcpStream> {
        port.welcomed(self.greet(port, host)?)
    }

    fn greet(&self, port: &Port, host: usize) -> Option<TcpStream> {
        let mut stream = self.connect(port, host);
        stream.write_all(&port.greeting).ok().map(|()| stream)
    }

    /// Opens `count` connections, at most `per_host` from one address. One by one, a busy machine would take longer than the
    /// first may be idle.
    fn fill(&self, port: &Port, count: usize, (first_host, per_host): (usize, usize)) -> Vec<TcpStream> {
        let (hosts, mut held) = (Vec::from_iter((0..count).map(|number| first_host + number / per_host)), Vec::new());
        for batch in hosts.chunks(port.handshakes.0.min(100)) {
            let greeted = Vec::from_iter(batch.iter().map(|host| self.greet(port, *host)));
            for (stream, host) in greeted.into_iter().zip(batch) {
                held.push(stream.and_then(|it| port.welcomed(it)).unwrap_or_else(|| self.await_place(port, *host)));
            }
        }
        held
    }

    /// Connections of earlier steps may still be counted for a moment.
    fn await_place(&self, port: &Port, host: usize) -> TcpStream {
        wait::until(seconds(30), || self.establish(port, host)).unwrap_or_else(|| panic!("{} has no place", port.role))
    }
}

fn is_open(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// The first frame that a client of this cluster sends.
fn hello_of(cluster: &Cluster, runtime: &Runtime) -> Vec<u8> {
    let (listener, _entered) = (TcpListener::bind("127.0.0.1:0").unwrap(), runtime.enter());
    let client = Client::new(Identity { cluster: cluster.ready().cluster.parse().unwrap() }, ClientLimits::default());
    client.send_one_way(listener.local_addr().unwrap(), method::RAFT_MESSAGES, Default::default(), Vec::new());
    let mut hello = [0; 512];
    let length = listener.accept().unwrap().0.read(&mut hello).unwrap();
    hello[..length].to_vec()
}

fn one_address_reaches_its_limits_of_handshakes_and_connections(_: &mut Room) {
    let ports = Ports::new();
    for port in &ports.all {
        ports.expect_handshakes(port, port.handshakes.0, port.handshakes.0, 0);
        let held = ports.fill(port, port.connections.0, (1, port.connections.0));
        assert!(ports.establish(port, 1).is_none(), "{} takes more than {} connections", port.role, held.len());
        assert!(ports.establish(port, 2).is_some(), "{} refuses another address", port.role);
    }
    expect_health(&ports.cluster);
}

fn each_port_reaches_its_limits_of_handshakes_and_connections(_: &mut Room) {
    let ports = Ports::new();
    for port in &ports.all {
        ports.expect_handshakes(port, port.handshakes.1, port.handshakes.0, 100);
        let (per_host, all) = port.connections;
        let certain = all - OWN_CONNECTIONS_MAX;
        let mut held = ports.fill(port, certain, (0, per_host));
        held.extend((0..=OWN_CONNECTIONS_MAX).map_while(|_| ports.establish(port, 100)));
        assert!(held.len() <= all, "{} takes more than {all} connections", port.role);
    }
    expect_health(&ports.cluster);
}
