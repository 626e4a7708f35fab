//! The volume and snapshot IDs of the CSI driver.

use holdfast_csi::names::{SnapshotHandle, VolumeHandle};

pub(crate) fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(handle) = text.parse::<VolumeHandle>() {
        assert!(!format!("{handle}/").contains("/../"));
        assert_eq!(handle.to_string().parse().ok(), Some(handle));
    }
    if let Ok(handle) = text.parse::<SnapshotHandle>() {
        assert_eq!(handle.to_string().parse().ok(), Some(handle));
    }
}
