//! Translates between full addresses and this host's mounts. A mount's source has the names from the time of mounting, which may have changed.

use holdfast_common::name_service::lookup_host;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_client_fuse::questions::Channel;
use holdfast_client_fuse::source::{Source, parts_of};
use holdfast_client_fuse::{inode_of, mount_points, mounted_volumes};
use holdfast_control::{Volmgrs, VolumeAddress};
use holdfast_process::block_on;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::query::Subject;
use holdfast_volume::as_path;

use super::admin::volmgr_address;
use super::location::{full_address, refuse_false_snapshots, volume_id};
use crate::identity::MountIdentity;

/// A mount that hangs must not block commands for the others.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces each full address with its path on this host's mount.
pub(crate) fn localize(paths: &mut [PathBuf]) -> Result<()> {
    for path in paths {
        if let Some(address) = full_address(path) {
            *path = block_on(local_path(&address)).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

async fn local_path(address: &VolumeAddress) -> Result<PathBuf> {
    let (wanted, mounts) = (spellings(&volmgr_address(address.volmgr.clone())), mounted_volumes()?);
    let answers = mounts.iter().enumerate().filter_map(|(index, mount)| {
        let parts @ (volmgr, former, _) = parts_of(mount.source.to_str()?)?;
        let is_covered = mounts[index + 1..].iter().any(|later| mount.point.starts_with(&later.point));
        (mount.is_whole && !is_covered && spellings(volmgr).iter().any(|it| wanted.contains(it))).then_some(
            async move {
                let identity = MountIdentity::of_command(former);
                let answer =
                    tokio::time::timeout(ANSWER_TIMEOUT, Box::pin(shown_at(&mount.point, parts, &identity))).await;
                (
                    &mount.point,
                    former,
                    answer.unwrap_or_else(|_| Err(anyhow!("the mount or its cluster does not answer"))),
                )
            },
        )
    });
    let (mut paths, mut obstacle) = (Vec::new(), None);
    for (point, former, answer) in futures::future::join_all(answers).await {
        match answer {
            Ok((volume, top)) if volume == address.volume => {
                let Ok(below) = address.path.strip_prefix(top) else { continue };
                match descend(point, below) {
                    Ok(path) => paths.push(path),
                    Err(error) => obstacle = Some(error),
                }
            }
            Err(error) if former == address.volume => {
                bail!("cannot check {}: {error:#}; give a path on a mount", point.display())
            }
            _ => {}
        }
    }
    match &paths[..] {
        [] => Err(obstacle.unwrap_or_else(|| anyhow!("found no mount of it on this host; give a path on a mount"))),
        [only] => Ok(only.clone()),
        [one, other, ..] => {
            bail!("it is mounted more than once; give a path, such as {} or {}", one.display(), other.display())
        }
    }
}

/// Each `HOST:PORT` of a list, and the addresses that it resolves to.
fn spellings(volmgrs: &str) -> Vec<String> {
    let named = volmgrs.parse::<Volmgrs>().map(|it| it.all()).unwrap_or_default();
    let resolved = named.iter().filter_map(|it| lookup_host(it).ok()).flatten();
    resolved.map(|it| it.to_string()).chain(named.iter().cloned()).collect()
}

/// Joins the paths, unless that could lead out of the mount.
fn descend(point: &Path, below: &Path) -> Result<PathBuf> {
    let (mut path, points) = (point.to_owned(), mount_points()?);
    for name in below {
        path.push(name);
        ensure!(!points.contains(&path), "another mount covers {}", path.display());
        ensure!(!path.is_symlink(), "{} is a symbolic link, which an address does not follow", path.display());
    }
    Ok(path)
}

/// The present names of the volume and the directory at a mount point, given the parts of its source.
async fn shown_at(
    point: &Path,
    (volmgr, volume, top): (&str, &str, &str),
    identity: &MountIdentity,
) -> Result<(String, PathBuf)> {
    let asked = point.to_owned();
    let id = tokio::task::spawn_blocking(move || volume_id(&asked)).await??;
    let source = Source { volmgr: volmgr.into(), volume: volume.into() }.renamed(Some(id), identity).await?;
    let present = if top.is_empty() { None } else { directory_at(point.to_owned()).await? };
    Ok((source.volume, present.unwrap_or_else(|| top.into())))
}

/// `None` in a snapshot or a replica.
async fn directory_at(point: PathBuf) -> Result<Option<PathBuf>> {
    let open = move || {
        let is_live = tag_of(inode_of(&point, point.metadata()?.ino())?) == 0;
        is_live.then(|| Channel::above(&point)).transpose()
    };
    let Some(channel) = tokio::task::spawn_blocking(open).await?? else { return Ok(None) };
    let report = channel.query(Subject::OwnSummary(true), Default::default()).await?;
    Ok(Some(as_path(report.paths.first().context("the mounted directory was removed")?).to_owned()))
}

/// The source with which to mount a directory of an existing mount. It leaves no thread behind, because the caller forks.
pub(crate) fn mount_source(path: &Path, credential: Option<&str>) -> Result<String> {
    refuse_false_snapshots(&std::path::absolute(path)?)?;
    let (path, device, mounts) = (path.canonicalize()?, path.metadata()?.dev(), mounted_volumes()?);
    let mut whole = mounts.iter().filter(|it| it.device == device.into() && it.is_whole);
    let found =
        whole.find_map(|it| Some((&it.point, parts_of(it.source.to_str()?)?, path.strip_prefix(&it.point).ok()?)));
    let (point, parts @ (volmgr, former, _), below) =
        found.context("not below the mount point of a Holdfast volume")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (volume, top) = runtime.block_on(shown_at(point, parts, &MountIdentity::find(credential, former)))?;
    let names = PathBuf::from_iter(Path::new(&volume).iter().chain(&top).chain(below));
    Ok(format!("{volmgr}/{}", names.to_str().context("the path must be UTF-8")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_matches_its_address() {
        assert!(spellings("localhost").contains(&spellings("127.0.0.1:7400")[0]));
        assert!(!spellings("localhost:7401").contains(&spellings("127.0.0.1")[0]));
    }
}
