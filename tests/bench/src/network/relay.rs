//! A delay for kernels without netem: a thread for each direction copies packets between two TUN devices.
//!
//! The devices offload checksums and segmentation, so one copy moves up to 64 KiB of a TCP stream.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};

/// The largest IP packet, and room for the header that describes its offloads.
const PACKET_BYTES_MAX: usize = (64 << 10) + 64;

/// Makes a TUN device in this thread's network namespace. It exists while the file is open.
pub(super) fn open_device(name: &str) -> anyhow::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: the structure holds only integers and a pointer, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (place, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *place = libc::c_char::from_ne_bytes([byte]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR).try_into()?;
    // SAFETY: the descriptor is open, and the request outlives the call.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    let offloads = libc::c_ulong::from(libc::TUN_F_CSUM | libc::TUN_F_TSO4);
    // SAFETY: the descriptor is open, and the argument is passed by value.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETOFFLOAD, offloads) })?;
    Ok(device)
}

/// Relays in both directions until the process ends. A failure ends it, because every mount would hang.
pub(super) fn start([one, other]: [File; 2], delay: Duration, packets_max: usize) -> io::Result<()> {
    for (from, to) in [(one.try_clone()?, other.try_clone()?), (other, one)] {
        std::thread::spawn(move || {
            if let Err(error) = raise_priority() {
                eprintln!("the relay has no real-time priority, so its delay grows under load: {error}");
            }
            let Err(error) = forward(&from, &to, delay, packets_max);
            eprintln!("holdfast-bench: the relay failed: {error}");
            std::process::exit(1);
        });
    }
    Ok(())
}

/// A network does not wait for a free core. Real-time threads also have no timer slack.
fn raise_priority() -> nix::Result<()> {
    // SAFETY: the structure holds only integers.
    let mut parameters: libc::sched_param = unsafe { std::mem::zeroed() };
    parameters.sched_priority = 1;
    // SAFETY: the parameters outlive the call, and 0 names the calling thread.
    Errno::result(unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const parameters) }).map(drop)
}

/// Writes each packet `delay` after it was read, in order. It stops reading while it holds `packets_max`.
fn forward(mut from: &File, mut to: &File, delay: Duration, packets_max: usize) -> io::Result<Infallible> {
    let mut held = VecDeque::<(Instant, Vec<u8>)>::new();
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let now = Instant::now();
        if let Some((_, packet)) = held.pop_front_if(|(due, _)| *due <= now) {
            // A device refuses packets until it is up. It is the sender's job to repeat a lost one.
            to.write_all(&packet)
                .or_else(|error| (error.raw_os_error() == Some(libc::EIO)).then_some(()).ok_or(error))?;
            continue;
        }
        let events = if held.len() < packets_max { PollFlags::POLLIN } else { PollFlags::empty() };
        let timeout = held.front().map(|(due, _)| (*due - now).into());
        match ppoll(&mut [PollFd::new(from.as_fd(), events)], timeout, None) {
            Ok(0) | Err(Errno::EINTR) => {}
            Ok(_) => {
                let length = from.read(&mut buffer)?;
                held.push_back((Instant::now() + delay, buffer[..length].to_vec()));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;

    use super::*;

    #[test]
    fn packets_arrive_whole_in_order_and_never_early_even_beyond_the_limit() {
        let ((sender, from), (to, receiver)) = (UnixDatagram::pair().unwrap(), UnixDatagram::pair().unwrap());
        let ([from, to], delay) = ([from, to].map(|end| File::from(OwnedFd::from(end))), Duration::from_millis(20));
        std::thread::spawn(move || forward(&from, &to, delay, 2));
        let packets = [vec![1], vec![2; 64 << 10], vec![3; 100]];
        let began = Instant::now();
        packets.iter().for_each(|packet| assert_eq!(sender.send(packet).unwrap(), packet.len()));
        receiver.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        for (packet, delays) in packets.iter().zip([1, 1, 2]) {
            let length = receiver.recv(&mut buffer).unwrap();
            assert!(buffer[..length] == packet[..] && began.elapsed() >= delay * delays);
        }
    }
}
