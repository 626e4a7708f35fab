//! The settings of an NBD server: an `[[nbd]]` section, or the options of `holdfast nbd serve`.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use holdfast_control::ShortForm;
use holdfast_process::units::parse_size;
use holdfast_serving::Address;
use serde::Deserialize;

use super::Listen;

const SOCKET_DEFAULT: &str = "/run/holdfast-nbd/nbd.sock";

/// `VOLUME[/PATH]`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
#[allow(missing_docs, reason = "the names explain them")]
pub struct VolumePath {
    pub volume: String,
    /// Without empty components.
    pub path: String,
}

impl VolumePath {
    /// The path may be empty.
    pub fn parse(text: &str) -> Result<Self> {
        let holdfast_control::Address::Volume(address) = holdfast_control::Address::parse(text, ShortForm::VolumePath)?
        else {
            bail!("expected a volume name, not a local path (example: demo/disk.img)")
        };
        ensure!(address.volmgr.is_none(), "expected a volume name first; give addresses with 'volmgrs'");
        Ok(Self { volume: address.volume, path: address.path.to_string_lossy().into_owned() })
    }

    /// The path must not be empty.
    pub fn of_image(text: &str) -> Result<Self> {
        let parsed = Self::parse(text)?;
        ensure!(!parsed.path.is_empty(), "expected VOLUME/PATH (example: demo/disk.img)");
        Ok(parsed)
    }

    /// The last name of the path.
    pub fn file_name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

impl TryFrom<String> for VolumePath {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        Self::of_image(&text)
    }
}

impl std::fmt::Display for VolumePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.volume, self.path)
    }
}

/// The settings of an NBD server.
#[derive(clap::Args, Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NbdConfig {
    /// The command resolves arguments of its own.
    #[arg(skip)]
    pub images: Vec<VolumePath>,
    /// Unix socket to listen on [default: /run/holdfast-nbd/nbd.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Listen on TCP instead; the standard port is 10809
    #[arg(long, value_name = "ADDRESS", conflicts_with = "socket")]
    #[arg(value_parser = |text: &str| Listen::try_from(text.to_owned()))]
    listen: Option<Listen>,
    /// Refuse changes, and accept several clients
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Accept several connections to each writable image
    #[arg(long)]
    pub(crate) shared: bool,
    /// Take the images over from another server, or after a server failed
    #[arg(long, conflicts_with = "read_only")]
    pub(crate) force: bool,
    /// Memory for each image's cache and pending writes, at least 32M [default: 512M]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    #[serde(deserialize_with = "super::size")]
    pub(crate) memory: Option<u64>,
    /// Cache the data that is read in this directory on a local disk
    #[arg(long, value_name = "DIR")]
    pub(crate) cache_dir: Option<PathBuf>,
    /// Size of the disk cache for all images together, at least 64M [default: 10G]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, requires = "cache_dir")]
    #[serde(deserialize_with = "super::size")]
    pub(crate) cache_size: Option<u64>,
    /// Share the disk cache with each volume's other clients that name this group
    #[arg(long, value_name = "NAME", requires = "cache_dir")]
    pub(crate) cache_group: Option<String>,
    /// Ports on which to listen for the group, one for each image [default: any]
    #[arg(long, value_name = "PORT[-PORT]", value_parser = holdfast_process::units::parse_ports, requires = "cache_group")]
    #[serde(deserialize_with = "super::ports")]
    pub(crate) cache_port: Option<std::ops::RangeInclusive<u16>>,
    /// Require TLS, with this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Require a client certificate issued by a CA in this file
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_client_ca: Option<PathBuf>,
    /// Accept unauthenticated TCP clients, even in a secure cluster
    #[arg(long)]
    pub(crate) insecure: bool,
    /// The command has the global option instead.
    #[arg(skip)]
    pub(crate) credential: Option<String>,
}

impl NbdConfig {
    pub(crate) fn address(&self) -> Result<Address> {
        ensure!(self.listen.is_none() || self.socket.is_none(), "set either 'listen' or 'socket'");
        Ok(match &self.listen {
            Some(listen) => Address::Tcp(listen.resolve()?),
            None => Address::Unix(std::path::absolute(self.socket.as_deref().unwrap_or(SOCKET_DEFAULT.as_ref()))?),
        })
    }
}
