//! The state that a worker passes to its successor, in two anonymous files. The keeper does not read them.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result};

use crate::mounting::Descriptors;
use crate::processes::protocol::memory_file;
use holdfast_client_fuse::MountState;

pub(super) fn write(mount: &MountState, client: &[u8]) -> Result<Descriptors> {
    let (mount, mut state) = (serde_json::to_vec(mount)?, Descriptors::default());
    for (name, bytes) in [(Descriptors::MOUNT_STATE, &mount[..]), (Descriptors::CLIENT_STATE, client)] {
        let file = memory_file(name)?;
        file.write_all_at(bytes, 0)?;
        state.add(name, [file])?;
    }
    Ok(state)
}

/// Neither exists after a crash. That of the client is missing if its session could not be resumed.
pub(super) fn read(attached: &mut Descriptors) -> Result<(Option<MountState>, Option<Vec<u8>>)> {
    let mount = contents(attached, Descriptors::MOUNT_STATE)?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
    Ok((mount.context("the mount's state has an incompatible format")?, contents(attached, Descriptors::CLIENT_STATE)?))
}

/// A keeper empties a state that is out of date. Several workers may read one, and they share its offset.
fn contents(attached: &mut Descriptors, name: &str) -> Result<Option<Vec<u8>>> {
    let Ok(file) = attached.take::<File>(name) else { return Ok(None) };
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len())?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok((!bytes.is_empty()).then_some(bytes))
}
