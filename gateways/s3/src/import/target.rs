//! Checks the options of an import against its volume, or against the cluster if the volume is to be created.

use std::collections::BTreeSet;

use holdfast_admin::Admin;
use holdfast_admin::cluster::healthy_disks_count;
use holdfast_admin::text::show_size;
use holdfast_proto::classes::DEFAULT_CODES;
use holdfast_proto::control::Volume;
use holdfast_proto::security::Mode;

use super::error::{Error, Result};
use super::{Options, Report};

/// Predicts the reasons for which the volume managers refuse a new volume.
pub(super) async fn check_creation(admin: &Admin, options: &Options) -> Result<()> {
    let cluster = admin.cluster().await?;
    let hosts: BTreeSet<_> =
        cluster.nodes.iter().filter(|node| !node.disks.is_empty()).map(|node| &node.host).collect();
    let [widest, .., narrowest] = DEFAULT_CODES;
    let least = if hosts.len() >= (narrowest.0 + narrowest.1) as usize { narrowest } else { widest };
    let (disks_count, (data, parity)) = (healthy_disks_count(&cluster), options.code.unwrap_or(least));
    if disks_count < (data + parity) as usize {
        let needs = format!("code {data}+{parity} needs {} disks", data + parity);
        return Err(Error::Impossible(format!("{needs}, the cluster has {disks_count}; choose another with --code")));
    }
    if options.encrypts {
        let overview = Box::pin(admin.security()).await?;
        let mut reports = overview.encryption.iter().flat_map(|it| &it.volmgrs).filter_map(|it| it.report.as_ref());
        if overview.mode() != Mode::Required || reports.any(|it| it.provided.is_empty()) {
            let message = "--encrypt needs a secure cluster with a master key; see 'holdfast key --help'";
            return Err(Error::Impossible(message.into()));
        }
    }
    Ok(())
}

/// Options for new volumes cannot change one that exists.
pub(super) fn check_existing(volume: &Volume, is_encrypted: bool, options: &Options, report: &Report) -> Result<()> {
    let name = &volume.name;
    if options.encrypts && !is_encrypted {
        return Err(Error::Impossible(format!("volume '{name}' exists, and --encrypt cannot encrypt it")));
    }
    let (data, parity) = (volume.data_shards, volume.parity_shards);
    if options.code.is_some_and(|it| it != (data, parity)) {
        report.note(format!("--code has no effect: volume '{name}' exists, with code {data}+{parity}"));
    }
    Ok(())
}

/// Predicts whether the data that a dry run has counted fits.
pub(super) fn check_quota(volume: &Volume, report: &Report) -> Result<()> {
    let (needed_bytes, left_bytes) = (report.growth_bytes(), volume.quota_bytes.saturating_sub(volume.used_bytes));
    if volume.quota_bytes > 0 && needed_bytes > left_bytes {
        let (needed, left) = (show_size(needed_bytes), show_size(left_bytes));
        return Err(Error::Impossible(format!("the import needs {needed}, and the volume's quota leaves {left}")));
    }
    Ok(())
}
