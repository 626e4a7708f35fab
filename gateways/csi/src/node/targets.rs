//! Moves the pods' bind mounts from a dead mount to its replacement, so that restarted containers get the new one.
//!
//! The targets are recorded, because neither the source nor a reused device number says to which staging path a dead mount belonged.

use holdfast_client_fuse::{Device, MountEntry};

use super::events::Reason;
use super::mounts;
use super::staging::Stager;
use crate::error::{Result, optional};
use crate::wire::Staged;

/// The recorded targets that are still mounted, and all bind mounts of the staging path, including those of earlier releases.
pub(super) fn current(staged: &Staged, table: &[MountEntry]) -> Vec<String> {
    let device = staging_device(staged, table);
    let is_target = |it: &&MountEntry| is_recorded(staged, it) || (it.is_whole && Some(it.device) == device);
    let points = table.iter().filter(is_target).filter_map(|it| it.point.to_str());
    points.filter(|point| *point != staged.path).map(str::to_owned).collect()
}

fn staging_device(staged: &Staged, table: &[MountEntry]) -> Option<Device> {
    table.iter().rfind(|it| it.point == staged.path).map(|it| it.device)
}

fn is_recorded(staged: &Staged, mount: &MountEntry) -> bool {
    staged.targets.iter().any(|target| mount.point == *target)
}

/// The mounts at recorded targets that are not of the staging path's present mount.
pub(super) fn stale<'a>(staged: &Staged, table: &'a [MountEntry]) -> Vec<&'a MountEntry> {
    let device = staging_device(staged, table);
    table.iter().filter(|it| is_recorded(staged, it) && Some(it.device) != device).collect()
}

/// Updates the record of a staging path, and returns it.
pub(super) fn record(stager: &Stager, path: &str) -> Result<Option<Staged>> {
    let Some(mut staged) = stager.records.get(path)? else { return Ok(None) };
    let targets = current(&staged, &mounts::all()?);
    if targets != staged.targets {
        staged.targets = targets;
        stager.records.put(&staged)?;
    }
    Ok(Some(staged))
}

/// Replaces a dead target, and the kubelet's `subPath` mounts of the same file system. Those come first, because only a target leads to them.
pub(super) async fn rebind(stager: &Stager, staged: &Staged, dead: &MountEntry) -> Result<()> {
    for part in mounts::all()?.iter().filter(|it| it.device == dead.device && !it.is_whole) {
        match optional(mounts::open_within(&staged.path, &part.root).await)? {
            Some(source) => mounts::replace(part, &source)?,
            // The kubelet creates it again.
            None => mounts::detach(&part.point.to_string_lossy())?,
        }
    }
    mounts::replace(dead, &mounts::open_within(&staged.path, &dead.root).await?)?;
    let text = format!("{} has a new mount; restart the containers that use it", dead.point.display());
    stager.events.report(Reason::MountReplaced, &staged.volume_id, &text);
    Ok(())
}
