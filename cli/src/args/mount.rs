//! Arguments of `holdfast mount`.

use std::path::PathBuf;

use clap::Args;

const MOUNT_EXAMPLES: &str = "\
Mount options:
  ro, rw             Mount read-only or read-write [default: rw]
  credential=FILE    Credential for a secure cluster
                     [default: $HOLDFAST_CREDENTIAL, or /etc/holdfast/credentials/VOLUME.pem]
  memory=SIZE        Memory for caches and pending writes, at least 32M [default: 512M]
  cache_dir=DIR      Cache the data that is read in this directory on a local disk
  cache_size=SIZE    Size of the disk cache, at least 64M [default: 10G]
  metrics=ADDRESS    Serve Prometheus metrics at http://ADDRESS/metrics
  open_metrics       Serve the metrics to everyone, although the mount has a credential
  retry=DURATION     Wait this long for an unavailable cluster [default: $HOLDFAST_MOUNT_RETRY, or 0]
  zone=ZONE          Read from this availability zone where possible, or 'none'
                     [default: $HOLDFAST_ZONE, or the zone of the nodes on this host]
  [no]inline         Send small synchronous writes to the metanodes first, which is faster [default: on]
  sync, async        Make every write synchronous, or not [default: async]
  [no]asyncdirs      Batch directory changes: faster, but a crash can lose those not yet synced
                     [default: the volume's setting]
  dirsync            Make every directory change synchronous; like sync, it overrides asyncdirs
  relatime, strictatime, [no]atime, [no]diratime
                     When to update access times; see mount(8) [default: relatime]
  [no]dev, [no]suid, [no]exec
                     Allow device files, set-user-ID bits and execution; see mount(8)
  [no]allow_other    Let other users access the mount [default: on for root only]
  max_read=SIZE      Maximum size of a read request from the kernel
  readahead=SIZE     How much the kernel reads ahead, and around a page fault [default: 256K]
  transport=MODE     dev (/dev/fuse), uring (io_uring), or auto (io_uring if available) [default: dev]
  remount            Change the flags of an existing mount, such as ro or rw

Generic fstab options (defaults, nofail, _netdev, user, x-*) are accepted. acl, user_xattr,
[no]lazytime and default_permissions are accepted and change nothing.

Users other than root need fusermount3. A background mount logs to syslog as holdfast-mount or, if
there is no syslog, to /var/log/holdfast-mount.

After 'holdfast install', mount(8) and fstab accept the types holdfast and fuse.holdfast:
  127.0.0.1:/demo  /mnt/demo  holdfast  _netdev,nofail  0 0

Examples:
  holdfast mount 127.0.0.1:7400/demo /mnt/demo
  holdfast mount node1/builds /mnt/builds -o asyncdirs
  holdfast mount node1,node2,node3/photos/2024 /mnt/photos -o ro,memory=256M";

#[derive(Args, Debug)]
#[command(after_help = MOUNT_EXAMPLES)]
pub(crate) struct MountArgs {
    /// Volume managers, volume name and optional subdirectory
    #[arg(value_name = "HOST[:PORT][,HOST...]/VOLUME[/SUBDIR]")]
    pub(crate) source: String,
    /// Mount point: an empty directory
    #[arg(value_name = "DIR")]
    pub(crate) target: PathBuf,
    /// Comma-separated mount options; see below
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub(crate) options: Vec<String>,
    /// Stay in the foreground until unmounted
    #[arg(long)]
    pub(crate) foreground: bool,
    /// Print one line of JSON when mounted
    #[arg(long)]
    pub(crate) json: bool,
    /// Ignored; passed by mount(8)
    #[arg(short = 't', hide = true)]
    pub(crate) fs_type: Option<String>,
    /// Ignore unknown mount options; passed by mount(8)
    #[arg(short = 's', hide = true)]
    pub(crate) sloppy: bool,
    /// Ignored; passed by mount(8)
    #[arg(short = 'n', hide = true)]
    pub(crate) no_mtab: bool,
    /// Check the arguments without mounting
    #[arg(short = 'f')]
    pub(crate) fake: bool,
    /// Print a message when mounted
    #[arg(short = 'v')]
    pub(crate) verbose: bool,
}
