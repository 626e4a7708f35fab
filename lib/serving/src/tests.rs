//! Servers on loopback and Unix sockets.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_security::Keyring;
use hyper::Response;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};

use crate::http::{Handler, Port};
use crate::metrics::{Collector, Endpoint};
use crate::{Acceptor, Listener, accept, bind_unix};

const LONG: Duration = Duration::from_secs(20);

/// Each request waits for the test to send its body.
type Requests = mpsc::UnboundedReceiver<oneshot::Sender<String>>;

async fn port(grace: Duration) -> (Acceptor, SocketAddr, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (arrived, requests)) = (listener.local_addr().unwrap(), mpsc::unbounded_channel());
    let handler = Box::new(move |_| {
        let arrived = arrived.clone();
        Handler::new(move |_| {
            let (reply, body) = oneshot::channel::<String>();
            arrived.send(reply).unwrap();
            async { body.await.map(Response::new).map_err(io::Error::other) }
        })
    });
    let port = Port { tls: None, connections_max: 3, peer_connections_max: 2, stall: LONG, grace, handler };
    (port.serve(listener), address, requests)
}

async fn connect(from: u8, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, from], 0).into()).unwrap();
    socket.connect(to).await.unwrap()
}

async fn get(from: u8, to: SocketAddr, connection: &str) -> TcpStream {
    let mut stream = connect(from, to).await;
    stream.write_all(format!("GET /metrics HTTP/1.1\r\nConnection: {connection}\r\n\r\n").as_bytes()).await.unwrap();
    stream
}

async fn read_until_closed(mut stream: TcpStream) -> String {
    let mut text = String::new();
    tokio::time::timeout(LONG, stream.read_to_string(&mut text)).await.unwrap().unwrap();
    text
}

#[tokio::test]
async fn an_address_at_its_limit_leaves_room_for_another_until_the_port_is_full() {
    let (_acceptor, address, mut requests) = port(LONG).await;
    let _held = [connect(1, address).await, connect(1, address).await];
    assert_eq!(read_until_closed(connect(1, address).await).await, "");
    let other = get(2, address, "close").await;
    let reply = requests.recv().await.unwrap();
    assert_eq!(read_until_closed(connect(3, address).await).await, "");
    reply.send("served".to_owned()).unwrap();
    let response = read_until_closed(other).await;
    assert!(response.contains("content-length: 6") && response.ends_with("served"), "{response}");
}

#[tokio::test]
async fn a_second_request_on_a_connection_waits_for_the_first() {
    let (_acceptor, address, mut requests) = port(LONG).await;
    let mut stream = get(1, address, "keep-alive").await;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").await.unwrap();
    let first = requests.recv().await.unwrap();
    let other = get(2, address, "close").await;
    requests.recv().await.unwrap().send("other".to_owned()).unwrap();
    assert!(read_until_closed(other).await.ends_with("other") && requests.is_empty());
    first.send("first".to_owned()).unwrap();
    requests.recv().await.unwrap().send("second".to_owned()).unwrap();
    assert!(read_until_closed(stream).await.ends_with("second"));
}

#[tokio::test]
async fn a_drain_closes_idle_connections_and_lets_a_request_finish() {
    let (acceptor, address, mut requests) = port(10 * LONG).await;
    let idle = get(1, address, "keep-alive").await;
    requests.recv().await.unwrap().send("first".to_owned()).unwrap();
    let busy = get(1, address, "keep-alive").await;
    let reply = requests.recv().await.unwrap();
    let draining = tokio::spawn(async move { acceptor.drain().await });
    assert!(read_until_closed(idle).await.ends_with("first"));
    assert!(!draining.is_finished());
    reply.send("second".to_owned()).unwrap();
    assert!(read_until_closed(busy).await.ends_with("second"));
    draining.await.unwrap();
}

#[tokio::test]
async fn a_request_that_outlasts_the_grace_is_aborted() {
    let (acceptor, address, mut requests) = port(Duration::from_millis(1)).await;
    let stuck = get(1, address, "keep-alive").await;
    let reply = requests.recv().await.unwrap();
    acceptor.drain().await;
    assert!(reply.is_closed());
    acceptor.drain().await;
    assert_eq!(read_until_closed(stuck).await, "");
}

#[tokio::test]
async fn a_failed_accept_is_retried() {
    struct FailsTwice(Cell<u8>);
    impl Listener for FailsTwice {
        type Accepted = u8;

        fn poll_next(&self, _: &mut Context<'_>) -> Poll<io::Result<u8>> {
            let failures = self.0.replace(self.0.get() + 1);
            Poll::Ready(if failures < 2 { Err(ErrorKind::OutOfMemory.into()) } else { Ok(failures) })
        }
    }
    assert_eq!(accept(&FailsTwice(Cell::new(0)), ControlFlow::Break).await, 2);
}

#[tokio::test]
async fn only_a_dead_socket_file_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let (socket, file) = (directory.path().join("run/socket"), directory.path().join("file"));
    let first = bind_unix(&socket).await.unwrap();
    assert_eq!(bind_unix(&socket).await.unwrap_err().kind(), ErrorKind::AddrInUse);
    drop(first);
    bind_unix(&socket).await.unwrap();
    assert_eq!(socket.metadata().unwrap().mode() & 0o777, 0o660);
    std::fs::write(&file, "").unwrap();
    assert_eq!(bind_unix(&file).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
}

#[tokio::test]
async fn a_scrape_names_the_build_even_if_the_cluster_does_not_answer() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    holdfast_common::build::set_commit("abc1234");
    let failing: Collector = Box::new(|_, _| Box::pin(async { Err("no leader".to_owned()) }));
    tokio::spawn(Endpoint { keyring: Keyring::default(), is_open: false, cluster: Some(failing) }.serve(listener));
    let text = read_until_closed(get(1, address, "close").await).await;
    let build = concat!("holdfast_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\",commit=\"abc1234\"} 1");
    assert!(text.contains(build), "{text}");
}
