//! Fills the metanodes' disks with the volume's own metadata. Removing it must be enough to make space again.

use std::time::Duration;

use holdfast_client::{Error, NewNode, XattrMode};
use holdfast_common::{InodeId, Owner};

use super::{Desk, RETRY_PAUSE, clear};

/// Fits an entry of a small log.
const VALUE_BYTES: usize = 12 << 10;
/// So many that one listing has all files.
const FILE_VALUES: usize = 16;
/// Refusals in a row after which the disks count as full.
const REFUSALS_MAX: u32 = 5;
const RECOVERY: Duration = Duration::from_secs(90);

/// Leaves the volume empty. Nobody else may be at work.
pub(crate) async fn fill_and_empty_metanodes(mut desk: Desk) {
    let mut refusals_count = 0;
    while refusals_count < REFUSALS_MAX {
        let Err(error) = add_file(&mut desk).await else {
            refusals_count = 0;
            continue;
        };
        assert_eq!(error.errno(), libc::ENOSPC, "a full metadata disk fails a call with: {error}");
        refusals_count += 1;
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
    clear(&desk).await;
    let end = desk.runtime.now() + RECOVERY;
    while let Err(error) = add_file(&mut desk).await {
        assert!(desk.runtime.now() < end, "a metadata disk stays full after its files were removed: {error}");
        clear(&desk).await;
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
    clear(&desk).await;
}

async fn add_file(desk: &mut Desk) -> Result<(), Error> {
    let name = desk.truth().sharing.number().to_string();
    let inode = desk.fs.create_node(InodeId::ROOT, name.as_bytes(), NewNode::File, 0o644, Owner::ROOT).await?.inode;
    for number in 0..FILE_VALUES {
        let value = desk.random.bytes(VALUE_BYTES).into();
        desk.fs.set_xattr(inode, format!("user.{number}").as_bytes(), value, XattrMode::Any).await?;
    }
    Ok(())
}
