//! Applies a pod's `fsGroup`.
//!
//! Other pods may change the tree meanwhile, so each file is reached through a descriptor, and no symbolic link is followed.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use holdfast_kube::Client;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use serde_json::Value;

use super::mounts;
use crate::error::{Error, Result};
use crate::wire::PublishRequest;

/// Full access for the group, and set-group-ID, so that new files inherit it.
const DIRECTORY_MODE: u32 = 0o2070;
const FILE_MODE: u32 = 0o060;
/// Each level takes two descriptors.
const DEPTH_MAX: usize = 256;

/// Which files of a volume get the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FsGroup {
    /// The top directory.
    RootOnly,
    /// All, unless the top directory already has it.
    OnRootMismatch,
    /// All.
    Always,
    /// As the pod's `fsGroupChangePolicy` says.
    FromPod,
}

impl FromStr for FsGroup {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "RootOnly" => Ok(Self::RootOnly),
            "OnRootMismatch" => Ok(Self::OnRootMismatch),
            "Always" => Ok(Self::Always),
            "FromPod" => Ok(Self::FromPod),
            _ => Err("expected RootOnly, OnRootMismatch, Always or FromPod"),
        }
    }
}

impl FsGroup {
    /// Resolves [`Self::FromPod`]. If the pod cannot be read, it chooses the policy that changes fewer files.
    pub(super) async fn for_pod(self, request: &PublishRequest) -> Self {
        if self != Self::FromPod {
            return self;
        }
        match read_pod(request).await {
            Ok(pod) if pod["spec"]["securityContext"]["fsGroupChangePolicy"] == "OnRootMismatch" => {
                Self::OnRootMismatch
            }
            Ok(_) => Self::Always,
            Err(error) => {
                tracing::warn!(%error, "cannot read the pod's fsGroupChangePolicy; assuming OnRootMismatch");
                Self::OnRootMismatch
            }
        }
    }

    pub(super) async fn apply(self, root: &str, group: u32) -> Result<()> {
        let share = move |root: &str| mounts::without_descriptors(|| self.share_volume(root, group)).flatten();
        let files = if self == Self::RootOnly {
            mounts::enter(root, share).await?
        } else {
            // A large tree outlasts any deadline. The kubelet retries until it is done.
            let owned = root.to_owned();
            let thread = tokio::task::spawn_blocking(move || share(&owned));
            thread.await.map_err(io::Error::from).flatten().map_err(Error::at(root))?
        };
        if files > 0 {
            tracing::warn!(root, group, files, "cannot apply fsGroup");
        }
        Ok(())
    }

    /// Returns the number of files that it had to skip.
    fn share_volume(self, root: &str, group: u32) -> io::Result<u64> {
        let mut walk = Walk { group, is_recursive: self != Self::RootOnly, skipped_count: 0 };
        if self == Self::Always || !is_shared(&fs::metadata(root)?, group) {
            walk.visit(root.as_ref(), 0)?;
        }
        Ok(walk.skipped_count)
    }
}

async fn read_pod(request: &PublishRequest) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
    let field = |key: &str| request.volume_context.get(key).ok_or("the CSIDriver object lacks podInfoOnMount");
    let (namespace, name) = (field("csi.storage.k8s.io/pod.namespace")?, field("csi.storage.k8s.io/pod.name")?);
    Ok(Client::in_cluster()?.get(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?)
}

fn shared_mode(present: &Metadata) -> u32 {
    present.mode() | if present.is_dir() { DIRECTORY_MODE } else { FILE_MODE }
}

fn is_shared(present: &Metadata, group: u32) -> bool {
    present.gid() == group && present.mode() == shared_mode(present)
}

struct Walk {
    group: u32,
    is_recursive: bool,
    skipped_count: u64,
}

impl Walk {
    fn visit(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        let Err(error) = self.share(path, depth) else { return Ok(()) };
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle if depth > 0 => {}
            // Root squash, chattr(1) or the volume's mode forbids it. The pod may have access anyway.
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => self.skipped_count += 1,
            _ => return Err(error),
        }
        Ok(())
    }

    /// A directory follows its contents, so the top one shows that a walk was completed.
    fn share(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        let file = File::from(open(path, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?);
        let (present, pinned) = (file.metadata()?, PathBuf::from(format!("/proc/thread-self/fd/{}", file.as_raw_fd())));
        if present.is_dir() && depth == DEPTH_MAX {
            self.skipped_count += 1;
        } else if present.is_dir() && self.is_recursive {
            for entry in fs::read_dir(&pinned)? {
                self.visit(&entry?.path(), depth + 1)?;
            }
        }
        if present.is_symlink() || is_shared(&present, self.group) {
            return Ok(());
        }
        chown(&pinned, None, Some(self.group))?;
        fs::set_permissions(&pinned, Permissions::from_mode(shared_mode(&present)))
    }
}
