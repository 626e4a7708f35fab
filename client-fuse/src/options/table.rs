//! The table of mount options, in the order of the help, and the parsers of their values. Pure.
//!
//! A keeper passes its options as they were typed to the workers of later releases, so a released spelling must stay.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_process::units::{parse_bandwidth, parse_duration, parse_operations, parse_ports, parse_size};
use nix::mount::MsFlags;

use super::declaration::Scope::{Flag, Fuse, Keeper, Listed, RateLimit, Session};
use super::declaration::{Csi, Declaration, inert, switch, value, words};
use super::{MountOptions, NO_SYMFOLLOW, REQUEST_BYTES_MAX, THREADS_MAX};

pub(super) const DEFAULTS: &str = "defaults";
pub(super) const REMOUNT: &str = "remount";
/// Least budget that holds a few chunks being written.
const MEMORY_BYTES_MIN: u64 = 32 << 20;
/// Smallest read request that makes sense: a page. The kernel raises less to it anyway.
const REQUEST_BYTES_MIN: u32 = 4096;
const CLIENT_KEY_BYTES_MAX: usize = 200;
/// Most flush jobs, and most connections to one datanode.
const STREAMS_MAX: usize = 64;

pub(super) static TABLE: &[Declaration] = &[
    switch(Flag, "ro", "rw", |it, on| it.flags.set(MsFlags::MS_RDONLY, on))
        .help("Mount read-only or read-write [default: rw]"),
    value(Session, "credential", "FILE", |it, text| store(&mut it.credential, text.to_owned()))
        .csi(Csi::Reserved)
        .help(
            "Credential for a secure cluster\n\
             [default: $HOLDFAST_CREDENTIAL, or /etc/holdfast/credentials/VOLUME.pem]",
        ),
    value(Session, "memory", "SIZE", |it, text| store(&mut it.memory_bytes, memory(text)?))
        .help("Memory for caches and pending writes, at least 32M [default: 512M]"),
    value(Session, "cache_dir", "DIR", |it, text| store(&mut it.cache_directory, PathBuf::from(text)))
        .help("Cache the data that is read in this directory on a local disk"),
    value(Session, "cache_size", "SIZE", |it, text| store(&mut it.cache_size_bytes, parse_size(text)?))
        .help("Size of the disk cache, at least 64M [default: 10G]"),
    value(Session, "cache_group", "NAME", |it, text| store(&mut it.cache_group, text.to_owned()))
        .help("Share the disk cache with the volume's other clients that name this group"),
    value(Session, "cache_port", "PORT[-PORT]", |it, text| {
        store(&mut it.cache_ports, parse_ports(text).map_err(anyhow::Error::msg)?)
    })
    .help("Listen for the group on the first of these ports that is free [default: any]"),
    value(RateLimit, "read_limit", "SIZE", |it, text| {
        store(&mut it.rate_limits.read_bytes_per_s, parse_bandwidth(text)?)
    })
    .help("Bytes read per second; change it with 'holdfast client set' [default: off]"),
    value(RateLimit, "write_limit", "SIZE", |it, text| {
        store(&mut it.rate_limits.write_bytes_per_s, parse_bandwidth(text)?)
    })
    .help("Bytes written per second [default: off]"),
    value(RateLimit, "ops_limit", "COUNT", |it, text| {
        store(&mut it.rate_limits.operations_per_s, parse_operations(text)?)
    })
    .help("Operations per second [default: off]"),
    value(Session, "metrics", "ADDRESS", |it, text| store(&mut it.metrics, address(text)?))
        .help("Serve Prometheus metrics at http://ADDRESS/metrics"),
    words(Session, &["open_metrics"], |it| it.open_metrics = true)
        .help("Serve the metrics to everyone, although the mount has a credential"),
    value(Session, "retry", "DURATION", |it, text| store(&mut it.retry, parse_duration(text)?))
        .help("Wait this long for an unavailable cluster [default: $HOLDFAST_MOUNT_RETRY, or 0]"),
    switch(Session, "hard", "soft", |it, on| it.timeout = on.then_some(Duration::MAX)).csi(Csi::Parameter).help(
        "While the cluster is unreachable, calls wait until it returns, or fail after\n\
         a timeout [default: hard]",
    ),
    value(Session, "timeout", "DURATION", |it, text| store(&mut it.timeout, timeout(text)?))
        .help("Implies soft, with this timeout instead of 60s"),
    switch(Session, "strictlocks", "nostrictlocks", |it, on| it.has_strict_locks = on).help(
        "After a lock was lost, refuse the changes of all programs until the next mount,\n\
         not only those of its holder and the holder's descendants [default: off]",
    ),
    value(Session, "client_key", "TEXT", |it, text| store(&mut it.client_key, client_key(text)?))
        .csi(Csi::Reserved)
        .help(
            "Identify this mount; a later mount with the same key ends its session\n\
             [default: derived from the boot, the mount namespace and DIR]",
        ),
    value(Session, "zone", "ZONE", |it, text| store(&mut it.zone, zone(text)?)).help(
        "Read from this availability zone where possible, or 'none'\n\
         [default: $HOLDFAST_ZONE, or the zone of the nodes on this host]",
    ),
    switch(Session, "inline", "noinline", |it, on| it.inlines = Some(on)).help(
        "Send small synchronous writes to the metanodes first, which is faster\n\
         [default: $HOLDFAST_INLINE, or on; off if encrypted; with one metanode,\n\
         repeated syncs only]",
    ),
    switch(Fuse, "sync", "async", |it, on| it.sync_writes = on)
        .help("Make every write synchronous, or not [default: async]"),
    switch(Fuse, "asyncdirs", "noasyncdirs", |it, on| it.async_directories = Some(on)).help(
        "Batch directory changes: faster, but a crash can lose those not yet synced\n\
         [default: the volume's setting]",
    ),
    words(Fuse, &["dirsync"], |it| it.sync_directories = true)
        .help("Make every directory change synchronous; like sync, it overrides asyncdirs"),
    switch(Fuse, "syncfs", "nosyncfs", |it, on| it.passes_syncs = Some(on))
        .help("Let sync(2) flush the mount, which needs a loop device [default: if possible]"),
    switch(Flag, "atime", "noatime", |it, on| set_atime_rule(it, MsFlags::MS_NOATIME, !on))
        .help("Update access times [default: atime]"),
    switch(Flag, "diratime", "nodiratime", |it, on| it.flags.set(MsFlags::MS_NODIRATIME, !on))
        .help("Update those of directories too [default: diratime]"),
    switch(Flag, "relatime", "norelatime", |it, on| set_atime_rule(it, MsFlags::MS_RELATIME, on))
        .help("Update them only after a change, or once a day [default: relatime]"),
    switch(Flag, "strictatime", "nostrictatime", |it, on| set_atime_rule(it, MsFlags::MS_STRICTATIME, on))
        .help("Update them on every access [default: off]"),
    switch(Flag, "dev", "nodev", |it, on| it.flags.set(MsFlags::MS_NODEV, !on))
        .help("Allow device files [default: nodev]"),
    words(Flag, &["allow_dev"], |it| it.flags -= MsFlags::MS_NODEV)
        .help("The same as dev, which 'mount -o' does not pass on"),
    switch(Flag, "suid", "nosuid", |it, on| it.flags.set(MsFlags::MS_NOSUID, !on))
        .help("Honor set-user-ID and set-group-ID bits [default: nosuid]"),
    words(Flag, &["allow_suid"], |it| it.flags -= MsFlags::MS_NOSUID)
        .help("The same as suid, which 'mount -o' does not pass on"),
    switch(Flag, "exec", "noexec", |it, on| it.flags.set(MsFlags::MS_NOEXEC, !on))
        .help("Allow the execution of programs [default: exec]"),
    switch(Flag, "symfollow", "nosymfollow", |it, on| it.flags.set(NO_SYMFOLLOW, !on))
        .help("Follow symbolic links; see mount(8) [default: symfollow]"),
    switch(Fuse, "sharedmaps", "nosharedmaps", |it, on| it.shares_mappings = on).help(
        "Allow shared mappings of files that another mount has open for writing; the\n\
         programs must then keep to their own pages, or take turns [default: off]",
    ),
    switch(Fuse, "idmap", "noidmap", |it, on| it.id_mapping = Some(on))
        .help("Allow ID-mapped mounts [default: on, except with root squash]"),
    switch(Listed, "allow_other", "noallow_other", |it, on| it.allow_other = Some(on))
        .help("Let other users access the mount [default: on for root only]"),
    value(Listed, "max_read", "SIZE", |it, text| store(&mut it.max_read_bytes, request_size(text)?))
        .help("Maximum size of a read request from the kernel"),
    value(Fuse, "readahead", "SIZE", |it, text| store(&mut it.readahead_bytes, request_size(text)?))
        .help("How much the kernel reads ahead, and around a page fault [default: 256K]"),
    value(Session, "prefetch", "SIZE", |it, text| store(&mut it.streams.prefetch_bytes, parse_size(text)?))
        .help("Maximum that the mount reads ahead of one reader [default: memory / 6]"),
    value(Session, "flush_jobs", "COUNT", |it, text| store(&mut it.streams.flush_jobs, count(text, STREAMS_MAX)?))
        .help("Concurrent large flushes [default: 4 to 64, by cores and delay]"),
    value(Session, "connections", "COUNT", |it, text| store(&mut it.streams.connections, count(text, STREAMS_MAX)?))
        .help("Maximum bulk connections to each datanode [default: 4 to 8, by cores]"),
    value(Fuse, "fuse_threads", "N", |it, text| store(&mut it.threads_count, count(text, THREADS_MAX)?))
        .help("Threads that read /dev/fuse, up to 64 [default: half the cores, at least 2]"),
    // The CSI driver adds these two.
    value(Session, "tenure", "TOKEN", |it, text| store(&mut it.tenure, text.parse::<u64>()?)).csi(Csi::Reserved),
    value(Keeper, "holder", "SOCKET", |it, text| store(&mut it.holder, PathBuf::from(text))).csi(Csi::Reserved),
    // These two act on the whole list: see `Remount` and `MountOptions::parse`.
    inert(&[REMOUNT]).csi(Csi::Reserved).help("Change the flags of an existing mount, such as ro or rw"),
    words(Flag, &[DEFAULTS], |_| {}).help("Reset the preceding flags and FUSE options"),
    inert(&["acl", "user_xattr", "lazytime", "nolazytime", "default_permissions"])
        .help("Ignored: these features are always on"),
    inert(&["transport=dev", "transport=uring", "transport=auto"]).help("Ignored: every mount uses /dev/fuse"),
    inert(&["_netdev", "nofail", "auto", "noauto", "user", "users", "owner", "group", "comment=*", "x-*", "X-*"])
        .help("Left to mount(8) and systemd"),
    inert(&["nouser", "nousers", "noowner", "nogroup", "user=*"]),
    // Generic options of mount(8) that have no effect on a FUSE file system.
    inert(&["silent", "loud", "iversion", "noiversion", "nomand"]),
    // FUSE 2 required this for a mount point with entries.
    inert(&["nonempty"]),
];

/// The last step of each setter of a value. The field may be an `Option`.
fn store<T>(field: &mut impl From<T>, value: T) -> Result<()> {
    *field = value.into();
    Ok(())
}

/// The rules exclude each other.
fn set_atime_rule(options: &mut MountOptions, rule: MsFlags, is_on: bool) {
    if is_on {
        options.flags -= MsFlags::MS_NOATIME | MsFlags::MS_RELATIME | MsFlags::MS_STRICTATIME;
    }
    options.flags.set(rule, is_on);
}

fn memory(text: &str) -> Result<usize> {
    let size_bytes = parse_size(text)?;
    ensure!(size_bytes >= MEMORY_BYTES_MIN, "the minimum is 32M");
    Ok(size_bytes.try_into()?)
}

fn address(text: &str) -> Result<SocketAddr> {
    text.parse().ok().context("expected IP:PORT (example: 127.0.0.1:7410)")
}

fn timeout(text: &str) -> Result<Duration> {
    Some(parse_duration(text)?).filter(|it| it.as_secs() >= 1).context("the minimum is 1s; use 'hard' for no timeout")
}

fn client_key(text: &str) -> Result<String> {
    ensure!((1..=CLIENT_KEY_BYTES_MAX).contains(&text.len()), "expected 1 to {CLIENT_KEY_BYTES_MAX} bytes");
    Ok(text.to_owned())
}

fn zone(text: &str) -> Result<String> {
    ensure!(!text.is_empty(), "expected the name of a zone, or 'none'");
    Ok(text.to_owned())
}

fn request_size(text: &str) -> Result<u32> {
    let size = parse_size(text.strip_prefix('+').unwrap_or(text)).ok().and_then(|it| u32::try_from(it).ok());
    size.filter(|it| (REQUEST_BYTES_MIN..=REQUEST_BYTES_MAX).contains(it))
        .with_context(|| format!("expected a size from {REQUEST_BYTES_MIN} to {REQUEST_BYTES_MAX} bytes"))
}

fn count(text: &str, max: usize) -> Result<usize> {
    let count = text.parse().ok().filter(|count| (1..=max).contains(count));
    count.with_context(|| format!("expected a number from 1 to {max}"))
}
