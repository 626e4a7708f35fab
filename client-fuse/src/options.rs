//! Mount options as `mount -o` and fstab have them. Pure.
//!
//! Each is declared once, in `table`. Parsing, `defaults`, `remount`, the handover to another worker, the rules of the CSI driver and
//! the help follow from its declaration.

mod declaration;
mod table;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_client::{RateLimits, StreamSettings};
use nix::mount::MsFlags;

use self::declaration::{Csi, Declaration, Form, Scope};
use self::table::{DEFAULTS, REMOUNT, TABLE};

/// Budget of one mount unless told otherwise (D12).
pub const MEMORY_BYTES_DEFAULT: usize = 512 << 20;
/// Largest write and read request. 256 pages are what the kernel allows without being tuned.
pub(crate) const REQUEST_BYTES_MAX: u32 = 1 << 20;
/// The kernel reads this much ahead of a reader, but also around every fault of a mapping (decision 19).
const READAHEAD_BYTES: u32 = 256 << 10;
/// Each has a descriptor, and an upgrade passes all of them in one message.
const THREADS_MAX: usize = 64;
pub(crate) const NO_SYMFOLLOW: MsFlags = MsFlags::from_bits_retain(libc::MS_NOSYMFOLLOW);

/// The values of all mount options. Paths are as they were typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountOptions {
    pub(crate) flags: MsFlags,
    pub(crate) sync_writes: bool,
    /// `syncfs`. `None`: where it is possible.
    pub(crate) passes_syncs: Option<bool>,
    pub(crate) id_mapping: Option<bool>,
    /// `sharedmaps`.
    pub(crate) shares_mappings: bool,
    sync_directories: bool,
    /// `None`: the volume's setting.
    async_directories: Option<bool>,
    /// `None`: on for root, off for other users.
    pub(crate) allow_other: Option<bool>,
    pub(crate) max_read_bytes: u32,
    pub(crate) readahead_bytes: u32,
    threads_count: Option<usize>,
    /// A file, or `none`.
    pub credential: Option<String>,
    /// For caches and pending writes.
    pub memory_bytes: usize,
    /// The directory of the disk cache.
    pub cache_directory: Option<PathBuf>,
    /// The size of the disk cache.
    pub cache_size_bytes: Option<u64>,
    /// The cache group that it joins.
    pub cache_group: Option<String>,
    /// The ports for the other members.
    pub cache_ports: Option<std::ops::RangeInclusive<u16>>,
    /// The mount's own limits.
    pub rate_limits: RateLimits,
    /// The address of the metrics endpoint.
    pub metrics: Option<SocketAddr>,
    /// Whether that endpoint needs no credential.
    pub open_metrics: bool,
    /// Longest wait for a cluster that does not serve the volume yet.
    pub retry: Option<Duration>,
    /// Longest wait of a call for the cluster: `Duration::MAX` for a hard mount, `None` for the default of a soft one.
    pub timeout: Option<Duration>,
    /// Whether all changes are refused after a lock was lost.
    pub has_strict_locks: bool,
    /// By default it is derived from the mount point.
    pub client_key: Option<String>,
    /// The zone to read from.
    pub zone: Option<String>,
    /// Whether small synced writes go to the metanodes first, if an option says so.
    pub inlines: Option<bool>,
    /// Bounds of readahead, flush jobs and connections.
    pub streams: StreamSettings,
    /// The token of a tenure that the CSI driver has begun.
    pub tenure: Option<u64>,
    /// The socket of a process that holds the keeper's descriptors too.
    pub holder: Option<PathBuf>,
}

impl Default for MountOptions {
    /// Writable, and for everybody. Any host that writes to the volume can create set-user-ID programs and devices, so those are off.
    fn default() -> Self {
        Self {
            flags: MsFlags::MS_NOSUID | MsFlags::MS_NODEV,
            sync_writes: false,
            passes_syncs: None,
            id_mapping: None,
            shares_mappings: false,
            sync_directories: false,
            async_directories: None,
            allow_other: None,
            max_read_bytes: REQUEST_BYTES_MAX,
            readahead_bytes: READAHEAD_BYTES,
            threads_count: None,
            credential: None,
            memory_bytes: MEMORY_BYTES_DEFAULT,
            cache_directory: None,
            cache_size_bytes: None,
            cache_group: None,
            cache_ports: None,
            rate_limits: RateLimits::default(),
            metrics: None,
            open_metrics: false,
            retry: None,
            timeout: Some(Duration::MAX),
            has_strict_locks: false,
            client_key: None,
            zone: None,
            inlines: None,
            streams: StreamSettings::default(),
            tenure: None,
            holder: None,
        }
    }
}

/// Reason why an option cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages name the fields")]
pub enum OptionError {
    #[error("unknown mount option '{0}'; see 'holdfast mount --help'")]
    Unknown(String),
    #[error("invalid mount option '{option}': {reason}")]
    Invalid { option: String, reason: String },
}

impl MountOptions {
    /// Reads a list with commas. Of options that contradict each other the last one counts, as with mount(8).
    /// `is_sloppy` skips unknown options, and those of FUSE with a wrong value.
    ///
    /// # Errors
    /// An option that is unknown or has a wrong value, even if a later one overrides it.
    pub fn parse(list: &str, is_sloppy: bool) -> Result<Self, OptionError> {
        let options = Vec::from_iter(list.split(',').filter(|option| !option.is_empty()));
        let reset_at = options.iter().rposition(|option| *option == DEFAULTS).unwrap_or(0);
        let (mut parsed, mut discarded) = (Self::default(), Self::default());
        for (index, option) in options.into_iter().enumerate() {
            let Some(declaration) = find(option) else {
                if is_sloppy {
                    continue;
                }
                return Err(OptionError::Unknown(option.to_owned()));
            };
            let is_of_fuse = declaration.scope.is_of_fuse();
            let target = if is_of_fuse && index < reset_at { &mut discarded } else { &mut parsed };
            if let Err(error) = declaration.apply(option, target)
                && !(is_sloppy && is_of_fuse)
            {
                return Err(OptionError::Invalid { option: option.to_owned(), reason: format!("{error:#}") });
            }
        }
        Ok(parsed)
    }

    /// Whether the mount refuses changes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.flags.contains(MsFlags::MS_RDONLY)
    }

    /// Adds `ro`.
    pub fn set_read_only(&mut self) {
        self.flags |= MsFlags::MS_RDONLY;
    }

    /// Whether directory operations are asynchronous; `None` leaves it to the volume. `dirsync` and `sync` override `asyncdirs`.
    #[must_use]
    pub fn async_directories(&self) -> Option<bool> {
        if self.sync_directories || self.sync_writes { Some(false) } else { self.async_directories }
    }

    /// The threads that read `/dev/fuse`. They copy written data and begin requests; those that are not needed sleep.
    pub(crate) fn threads_count(&self, cores: usize) -> usize {
        self.threads_count.unwrap_or((cores / 2).clamp(2, THREADS_MAX))
    }

    /// Replaces the flags with those that the kernel lists for a mount.
    pub(crate) fn adopt_flags(&mut self, listed: &str) {
        // The kernel lists no flag that is off, and every rule for access times except this one.
        self.flags = flags_of(["suid", "dev", "strictatime"].into_iter().chain(listed.split(',')));
    }
}

/// The effect of the option `remount` on an existing mount.
#[derive(Debug, PartialEq, Eq)]
pub struct Remount {
    /// The new flags of mount(2).
    pub flags: MsFlags,
    /// Messages about the options that stay as they are. None is an error, because mount(8) repeats the options in fstab.
    pub warnings: Vec<String>,
}

impl Remount {
    /// Whether these options change an existing mount.
    #[must_use]
    pub fn is_requested(options: &[String]) -> bool {
        options.iter().any(|option| option == REMOUNT)
    }

    /// `listed` has the mount's present flags. Unknown options are skipped, because mount(8) repeats all that the kernel shows.
    #[must_use]
    pub fn new(options: &[String], listed: &str) -> Self {
        let options = options.iter().map(String::as_str);
        // The kernel shows suid and dev only as the absence of their opposites.
        let kept = ["suid", "dev"].into_iter().filter(|flag| !listed.contains(&format!("no{flag}")));
        let fixed = options.clone().filter(|option| matches!(scope_of(option), Some(Scope::Fuse | Scope::Session)));
        let fixed = Vec::from_iter(fixed.map(name_of)).join(", ");
        let mut warnings = Vec::new();
        if !fixed.is_empty() {
            warnings.push(format!("a remount does not change {fixed}; to change that, unmount first"));
        }
        if options.clone().any(|option| scope_of(option) == Some(Scope::RateLimit)) {
            warnings.push("a remount does not change rate limits; use 'holdfast client set'".to_owned());
        }
        Self { flags: flags_of(kept.chain(options)), warnings }
    }
}

/// Whether a keeper passes this option to its workers. An unknown one may mean something to a worker of a later release.
#[must_use]
pub fn is_for_worker(option: &str) -> bool {
    scope_of(option) != Some(Scope::Keeper)
}

/// The name of this option, if only the CSI driver may set it for its mounts.
#[must_use]
pub fn reserved_by_csi(option: &str) -> Option<&str> {
    let mut reserved = TABLE.iter().filter(|it| it.csi == Csi::Reserved).flat_map(Declaration::names);
    Some(name_of(option)).filter(|name| reserved.any(|it| it == *name))
}

/// The options that are also boolean parameters of a StorageClass, each with its opposite.
pub fn csi_parameters() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.iter().filter_map(|it| match it.form {
        Form::Switch { on, off, .. } if it.csi == Csi::Parameter => Some((on, off)),
        _ => None,
    })
}

/// The list of options in `holdfast mount --help`. Each line ends with a newline.
#[must_use]
pub fn help() -> String {
    TABLE.iter().filter_map(Declaration::help_entry).collect()
}

fn find(option: &str) -> Option<&'static Declaration> {
    TABLE.iter().find(|it| it.matches(option))
}

fn scope_of(option: &str) -> Option<Scope> {
    find(option).map(|it| it.scope)
}

fn name_of(option: &str) -> &str {
    option.split_once('=').map_or(option, |(name, _)| name)
}

/// The flags that these options give a new mount.
fn flags_of<'a>(options: impl Iterator<Item = &'a str>) -> MsFlags {
    let flags = Vec::from_iter(options.filter(|option| scope_of(option) == Some(Scope::Flag)));
    MountOptions::parse(&flags.join(","), false).expect("flags take no value").flags
}

#[cfg(test)]
mod tests;
