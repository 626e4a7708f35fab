//! The settings of a replication's sender: a `[[replication]]` section, or the arguments of `holdfast replication run`.

use anyhow::{Result, bail};
use holdfast_control::{Address, ShortForm, VolumeAddress};
use serde::{Deserialize, Deserializer};

/// The settings of a sender.
#[derive(clap::Args, Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SenderConfig {
    /// The command resolves an argument of its own.
    #[arg(skip)]
    #[serde(deserialize_with = "volume")]
    pub source: VolumeAddress,
    /// Destination as 'holdfast replication list' shows it; needed if the volume has several
    pub destination: Option<String>,
    /// Admin credential for the destination's cluster, if it is secure
    #[arg(long, value_name = "FILE")]
    pub(crate) destination_credential: Option<String>,
    /// The command has the global option instead.
    #[arg(skip)]
    pub(crate) credential: Option<String>,
}

/// Reads `[HOST[:PORT],.../]VOLUME`, or the full address of a volume.
pub fn parse_volume(text: &str) -> Result<VolumeAddress> {
    match Address::parse(text, ShortForm::HostVolume)? {
        Address::Volume(address) if address.path.as_os_str().is_empty() => Ok(address),
        _ => bail!("expected VOLUME or HOST[:PORT]/VOLUME; only whole volumes are supported"),
    }
}

fn volume<'de, D: Deserializer<'de>>(from: D) -> Result<VolumeAddress, D::Error> {
    parse_volume(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// The name of a volume of the host's own cluster.
pub(super) fn local_volume<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    match volume(from)? {
        VolumeAddress { volmgr: None, volume, .. } => Ok(volume),
        _ => Err(serde::de::Error::custom("expected a volume name; give addresses with 'volmgrs'")),
    }
}
