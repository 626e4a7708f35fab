//! The kernel's counters of a TCP connection.

use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use tokio::net::TcpStream;

/// Consecutive retransmission timeouts of a stalled connection: 1.4 s on a short path, and longer on a long one.
const STALLED_TIMEOUTS_MIN: u8 = 3;
/// `TCPI_OPT_TIMESTAMPS`, and the bytes that this option takes of each segment.
const HAS_TIMESTAMPS: u8 = 1;
const TIMESTAMPS_BYTES: u32 = 12;

/// The IP and TCP headers of a packet, without options.
pub(crate) fn header_bytes(peer: SocketAddr) -> u32 {
    if peer.is_ipv4() { 40 } else { 60 }
}

/// A part of `TCP_INFO`. A value that the kernel does not report is zero.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TcpInfo {
    /// Bytes that the peer's kernel has acknowledged, including the few of the handshake.
    pub(crate) acknowledged_bytes: u64,
    /// Shortest round trip of the last minutes: the path's latency without queues.
    pub(crate) round_trip_min: Duration,
    /// The peer's kernel has acknowledged nothing, however often it was asked. A peer that only does not read still does.
    pub(crate) is_stalled: bool,
    /// The maximum segment size, with options.
    pub(crate) segment_bytes: u32,
    /// Segments that were sent again.
    pub(crate) retransmitted_count: u32,
}

impl TcpInfo {
    pub(crate) fn of(stream: &TcpStream) -> Self {
        // SAFETY: the structure consists of integers, for which zero is valid.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut length = libc::socklen_t::try_from(size_of_val(&info)).unwrap_or(0);
        // SAFETY: the kernel writes at most `length` bytes to `info`. On failure it writes nothing, and the zeros stay.
        unsafe {
            libc::getsockopt(
                stream.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                (&raw mut info).cast(),
                &raw mut length,
            );
        }
        // All ones until there is a sample.
        let round_trip_us = if info.tcpi_min_rtt == u32::MAX { 0 } else { info.tcpi_min_rtt };
        Self {
            acknowledged_bytes: info.tcpi_bytes_acked,
            round_trip_min: Duration::from_micros(round_trip_us.into()),
            // Data that could not be sent at all, for lack of a route, is retried by the probe timer.
            is_stalled: info.tcpi_retransmits.max(info.tcpi_probes) >= STALLED_TIMEOUTS_MIN,
            retransmitted_count: info.tcpi_total_retrans,
            segment_bytes: info.tcpi_snd_mss + u32::from(info.tcpi_options & HAS_TIMESTAMPS) * TIMESTAMPS_BYTES,
        }
    }
}
