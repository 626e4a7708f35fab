//! The usage and health of a mounted volume.

use nix::sys::statvfs::Statvfs;

use super::mounts;
use super::staging::Stager;
use crate::error::{Error, Result, required};
use crate::parameters::signed;
use crate::wire::{Condition, Stats, Usage, VolumePath};

const BYTES: i32 = 1;
const INODES: i32 = 2;

pub(super) async fn of(stager: &Stager, request: &VolumePath) -> Result<Stats> {
    let (volume_id, path) = (required("volume ID", &request.volume_id)?, required("volume path", &request.path)?);
    let absent = || Error::NotFound("a mount of this volume at", path.to_owned());
    let path = mounts::resolve("volume path", path).map_err(|_| absent())?;
    if !stager.records.shows(&mounts::at(&path)?.ok_or_else(absent)?, volume_id)? {
        return Err(absent());
    }
    let stats = |usage, abnormal, message| Stats { usage, volume_condition: Some(Condition { abnormal, message }) };
    let is_orphan =
        stager.records.all()?.iter().any(|it| it.volume_id == volume_id && stager.holder.is_orphan(&it.path));
    let space = if is_orphan { Ok(None) } else { mounts::space(&path).await };
    let problem = match space {
        Ok(Some(space)) => return Ok(stats(usage_of(&space), false, "the mount responds".to_owned())),
        Ok(None) => "the mount has lost its process; see the node's events and its mounter".to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(volume_id, path, "{problem}");
    // The kubelet discards a response without usage.
    Ok(stats(vec![Usage { unit: BYTES, ..Usage::default() }], true, problem))
}

fn usage_of(space: &Statvfs) -> Vec<Usage> {
    let usage = |unit, scale: u64, total, free| {
        let [total, available] = [total, free].map(|count| signed(scale.saturating_mul(count)));
        Usage { available, total, used: total - available, unit }
    };
    vec![
        usage(BYTES, space.fragment_size(), space.blocks(), space.blocks_available()),
        usage(INODES, 1, space.files(), space.files_free()),
    ]
}
