//! Chooses a mount's client key. A new session ends any other with its key, so a mount reserves the key for as long as it runs.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};
use std::path::Path;

use anyhow::{Context as _, Result, bail};

use super::bind_after_former;
use crate::umount::flush;

/// Most mounts of one mount point that run at once. All but one are unmounted there, and kept by containers or bind mounts.
const SLOTS_MAX: u32 = 4096;

/// Abstract sockets, which end with their processes. The datagram socket is the reservation. On the stream socket of the same
/// name, the next mount asks this one to flush.
pub(super) type Reservation = (UnixDatagram, UnixListener);

/// The default key. It names one place in the world, which a host name does not: clones and containers share those.
pub(super) fn derive(point: &Path, slot: u32) -> Result<Vec<u8>> {
    let boot = std::fs::read("/proc/sys/kernel/random/boot_id").context("/proc must be mounted")?;
    let namespace = std::fs::read_link("/proc/self/ns/mnt").context("/proc must be mounted")?;
    let place = [boot.trim_ascii(), namespace.as_os_str().as_bytes(), point.as_os_str().as_bytes()].join(&b':');
    Ok(if slot == 0 { place } else { [format!("{slot}:").into_bytes(), place].concat() })
}

/// Reserves the first default key that no running mount has, and returns its slot.
pub(super) async fn reserve_derived(point: &Path) -> Result<(u32, Option<Reservation>)> {
    for slot in 0..SLOTS_MAX {
        let address = address_of(&derive(point, slot)?)?;
        match if slot == 0 { bind_after_flush(&address).await } else { bind(&address) } {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return Ok((slot, bound.ok())),
        }
    }
    bail!("{SLOTS_MAX} earlier mounts of {} are still in use; stop the containers that use them", point.display())
}

/// Reserves the key of the option `client_key`. Each volume has its own sessions, so mounts of different ones may share a key.
pub(super) async fn reserve_given(volume: &str, key: &str) -> Result<Option<Reservation>> {
    let address = address_of(format!("{volume}/{key}").as_bytes())?;
    let bound = bind_after_flush(&address).await;
    // Any user can bind the name. Only a listener of root or of this user counts as a mount.
    if bound.is_err() && flush::Client::connect(&address).is_some() {
        bail!(
            "a running mount on this host has client_key={key}, and would lose its session; stop it, or use another key"
        );
    }
    Ok(bound.ok())
}

fn address_of(key: &[u8]) -> io::Result<SocketAddr> {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
    SocketAddr::from_abstract_name(format!("holdfast-mount-{hash:x}"))
}

fn bind(address: &SocketAddr) -> io::Result<Reservation> {
    Ok((UnixDatagram::bind_addr(address)?, UnixListener::bind_addr(address)?))
}

/// Waits for the former mount of the key to end: a plain umount(2) returns before its last flush.
async fn bind_after_flush(address: &SocketAddr) -> io::Result<Reservation> {
    let former = address.clone();
    // The former mount reports its own failure.
    let _ = tokio::task::spawn_blocking(move || flush::Client::connect(&former).map(|it| it.flush(flush::FIRST))).await;
    bind_after_former(|| async { bind(address) }).await
}
