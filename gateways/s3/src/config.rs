//! The settings of a gateway, and how its memory is divided.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::DiskCache;
use holdfast_client::tree::Tree;
use holdfast_proto::control::CreateVolumeRequest;
use holdfast_security::{CredentialError, Keyring};

use crate::webhook::Webhook;

/// What a connection is counted at: its buffers, and a small object.
const CONNECTION_BYTES: usize = 256 << 10;

/// The settings of a gateway.
#[derive(Clone)]
pub struct Config {
    /// Where it listens.
    pub listen: SocketAddr,
    /// Without it, the gateway serves plain HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The volume managers.
    pub volmgr: String,
    /// A service or admin credential. Plaintext is used while the file does not exist.
    pub credential: Option<PathBuf>,
    /// A request to `BUCKET.DOMAIN` addresses that bucket.
    pub domains: Vec<String>,
    /// The volume of a new bucket, apart from its name.
    pub template: CreateVolumeRequest,
    /// Half is for the open buckets, a quarter for transfers, and a quarter for connections.
    pub memory_bytes: usize,
    /// Shared by all buckets.
    pub disk_cache: Option<DiskCache>,
    /// Buckets that can be in use at once.
    pub open_buckets: usize,
    /// The targets of notifications, by name.
    pub webhooks: BTreeMap<String, Webhook>,
    /// The volumes of the blob API, with their names.
    pub blob_volumes: Vec<(String, Tree)>,
    /// The length of a day in lifecycle rules. Only tests shorten it.
    pub day: Duration,
}

impl Config {
    /// The least memory with which a bucket can write.
    pub const BUCKET_BYTES_MIN: usize = 16 << 20;

    /// A keyring that follows the credential's file.
    pub fn keyring(&self) -> Result<Keyring, CredentialError> {
        self.credential.as_ref().map_or(Ok(Keyring::default()), |file| Keyring::following(file, true))
    }

    pub(crate) fn bucket_bytes(&self) -> usize {
        self.memory_bytes / 2 / self.open_buckets
    }

    pub(crate) fn transfer_bytes(&self) -> usize {
        self.memory_bytes / 4
    }

    pub(crate) fn connections_max(&self) -> usize {
        self.memory_bytes / 4 / CONNECTION_BYTES
    }
}
