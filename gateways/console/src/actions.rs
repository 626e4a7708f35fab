//! The changes that an admin can make.

use std::fmt;
use std::time::Duration;

use holdfast_common::InodeId;
use holdfast_erasure::CodeMode;
use holdfast_proto::control::{CreateVolumeRequest, DrainRequest, VolumeOptions};
use holdfast_proto::meta::Code;
use holdfast_proto::storage::Compression;
use holdfast_volume::{MountIdentity, Opener, SessionKind, close};
use serde::Deserialize;

use crate::config::Config;
use crate::console::Console;
use crate::error::{Error, Result, within};

const MOUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// A snapshot waits until every mount has flushed, or its session has expired.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Action {
    CreateVolume { name: String, code: String, quota_bytes: u64, compression: String },
    TakeSnapshot { volume: String, name: String },
    DrainDisk { disk: u64 },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateVolume { name, .. } => write!(f, "create volume '{name}'"),
            Self::TakeSnapshot { volume, name } => write!(f, "take snapshot '{name}' of volume '{volume}'"),
            Self::DrainDisk { disk } => write!(f, "drain disk {disk}"),
        }
    }
}

impl Action {
    pub(crate) async fn perform(&self, Console { admin, config, .. }: &Console) -> Result<()> {
        match self {
            Self::CreateVolume { name, code, quota_bytes, compression } => {
                admin.create_volume(creation(name, code, *quota_bytes, compression)?).await?;
            }
            Self::TakeSnapshot { volume, name } => Box::pin(take_snapshot(config, volume, name)).await?,
            Self::DrainDisk { disk } => _ = admin.drain(DrainRequest { disk: *disk, ..Default::default() }).await?,
        }
        Ok(())
    }
}

fn creation(name: &str, code: &str, quota_bytes: u64, compression: &str) -> Result<CreateVolumeRequest> {
    let code: Option<CodeMode> = (!code.is_empty()).then(|| code.parse()).transpose().map_err(Error::invalid)?;
    let compression = match compression {
        // Any other value gives the volume storage settings.
        "none" => Compression::Inherit,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        _ => return Err(Error::invalid("the compression must be none, lz4 or zstd")),
    };
    Ok(CreateVolumeRequest {
        name: name.to_owned(),
        quota_bytes,
        options: Some(VolumeOptions { compression: compression.into(), ..VolumeOptions::default() }),
        ..CreateVolumeRequest::with_code(code.map(|code| (code.k().into(), code.m().into())))
    })
}

/// A session with the console's credential.
pub(crate) async fn open(config: &Config, volume: &str) -> Result<holdfast_client::FileSystem> {
    let description = format!("console at {}", config.listen);
    let identity = config.credential.clone().map_or(MountIdentity::Plaintext, MountIdentity::Expected);
    let opener = Opener { description, ..Opener::new(SessionKind::Command, &config.volmgr, volume, identity) };
    within(MOUNT_TIMEOUT, opener.open()).await
}

/// Uses a session, as the command does: its barrier includes the unflushed writes of all mounts.
async fn take_snapshot(config: &Config, volume: &str, name: &str) -> Result<()> {
    let fs = open(config, volume).await?;
    let taken = tokio::time::timeout(SNAPSHOT_TIMEOUT, fs.take_snapshot(InodeId::ROOT, name, "")).await;
    close(&fs).await;
    taken.map_err(|_| Error::Unconfirmed)?.map(drop).map_err(|error| match error {
        holdfast_client::Error::Invalid(rule) => Error::invalid(rule),
        holdfast_client::Error::Refused { code: Code::NameTooLong, .. } => {
            Error::invalid("the name must be a file name of at most 255 bytes")
        }
        holdfast_client::Error::Refused { detail, .. } if !detail.is_empty() => Error::Invalid(detail),
        error => error.into(),
    })
}
