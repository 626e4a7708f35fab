//! Limits of frames, connections and queues, all with names.

use std::time::Duration;

use holdfast_serving::AdmissionLimits;

/// Largest protobuf header of a frame: a commit of 4096 extents or a long directory listing is some 200 KiB.
pub const HEADER_BYTES_MAX: u32 = 1 << 20;
/// Largest protobuf header of a response to a caller that accepts it. The list of a volume's sessions needs that much.
pub const RESPONSE_BYTES_MAX: u32 = 16 << 20;
/// Largest body of a frame: four of the largest chunks.
pub const BODY_BYTES_MAX: u32 = 16 << 20;
/// Largest protobuf header before the peers have agreed to talk.
pub(crate) const HELLO_BYTES_MAX: u32 = 4096;
/// Pieces of memory handed to the kernel in one vectored write; more do not make it cheaper.
pub(crate) const WRITE_SLICES_MAX: usize = 64;
/// Bytes that wait on one connection while one-way frames are still taken. Two of the largest frames, and a quarter of a
/// second of a 1 Gbit/s link: what waits longer was sent again by then, and a peer that does not read costs no more memory.
pub(crate) const ONE_WAY_BYTES_MAX: usize = 2 * BODY_BYTES_MAX as usize;
/// Frames that wait on one connection. A client drops further one-way frames, and a server disconnects a peer that lets more pile up.
pub(crate) const QUEUED_FRAMES_MAX: usize = 4096;
/// Bytes of request bodies in a server's memory, of all connections together; more are refused as overload.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 30;
/// Body length from which a call counts as bulk.
pub(crate) const BULK_BYTES_MIN: usize = 64 << 10;
/// A longer frame is left to a task: verifying or writing it would hold up the frames behind it.
pub(crate) const SMALL_BYTES_MAX: usize = 65 << 10;
/// Longest wait for a connection and its handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Peers that a client remembers; beyond, those without a connection are forgotten. Above any cluster we know of.
pub(crate) const PEERS_MAX: usize = 4096;
/// Longest deadline of a call; longer ones are cut to this.
pub(crate) const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Intervals of silence, pings included, after which a peer counts as dead.
pub(crate) const SILENT_INTERVALS_MAX: u32 = 3;

const _: () = assert!(BODY_BYTES_MAX >= holdfast_common::limits::ENCODED_BYTES_MAX);
const _: () = assert!(HELLO_BYTES_MAX < HEADER_BYTES_MAX);

/// Limits of a client.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Calls waiting for their answer on one connection; more wait for a place until their deadline.
    pub in_flight_max: usize,
    /// Bytes waiting to be written on one connection beyond which one-way frames are dropped; a frame that waits alone may be
    /// larger.
    pub one_way_bytes_max: usize,
    /// Connections to one peer. Calls with bulk bodies use the last one, so that small calls do not queue behind them.
    pub connections_per_peer: usize,
    /// Silence after which the peer is pinged; three times this and the connection is given up.
    pub ping_interval: Duration,
    /// A connection without calls is closed after one to two times this, unless it has carried one-way frames.
    pub idle_timeout: Duration,
    /// Largest packet in either direction. Without it, the kernels choose.
    pub mtu_max: Option<u32>,
    /// Lowest protocol level of a server. Only upgrade tests lower it.
    pub server_level_min: u32,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            server_level_min: holdfast_common::limits::PROTOCOL_LEVEL_MIN,
            in_flight_max: 256,
            one_way_bytes_max: ONE_WAY_BYTES_MAX,
            connections_per_peer: 1,
            ping_interval: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(30),
            mtu_max: None,
        }
    }
}

/// Limits of a server.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Connections and handshakes at once.
    pub admission: AdmissionLimits,
    /// Requests of all connections from one address; more are refused as overload.
    pub in_flight_per_peer_max: usize,
    /// Requests of one connection from arrival until their answer is written; more are refused as overload.
    pub in_flight_per_connection_max: usize,
    /// Requests of all connections together; more are refused as overload.
    pub in_flight_max: usize,
    /// Longest wait for a new connection's hello.
    pub handshake_timeout: Duration,
    /// Silence after which the peer is pinged; three times this and the connection is given up.
    pub ping_interval: Duration,
    /// Longest wait of a shutdown for running requests.
    pub drain_timeout: Duration,
}

impl ServerLimits {
    /// The limits of a node on this host.
    #[must_use]
    pub fn of_host() -> Self {
        Self { admission: AdmissionLimits::of_host(), ..Self::default() }
    }

    /// The defaults, with another number of connections.
    #[must_use]
    pub fn with_connections(connections_max: usize) -> Self {
        Self { admission: AdmissionLimits { connections_max, ..AdmissionLimits::default() }, ..Self::default() }
    }
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            admission: AdmissionLimits::default(),
            in_flight_per_peer_max: 8 << 10,
            in_flight_per_connection_max: 1024,
            in_flight_max: 16 << 10,
            handshake_timeout: Duration::from_secs(5),
            ping_interval: Duration::from_secs(10),
            drain_timeout: Duration::from_secs(5),
        }
    }
}
