//! The settings of an S3 gateway: the section `[s3]`, or the options of `holdfast s3 serve`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use holdfast_process::listen::parse_listen;
use holdfast_process::units::parse_size;
use serde::Deserialize;

/// The settings of an S3 gateway.
#[derive(clap::Args, Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// Address to listen on [default: 127.0.0.1:9000]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: Option<String>,
    /// Serve HTTPS, with this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Serve plain HTTP beyond loopback, even in a secure cluster
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Also address buckets as BUCKET.DOMAIN; may be repeated
    #[arg(long = "domain", value_name = "DOMAIN")]
    pub(crate) domains: Vec<String>,
    /// Allow web pages of this origin, or '*', in buckets without CORS rules; may be repeated
    #[arg(long = "cors-origin", value_name = "ORIGIN")]
    pub(crate) cors_origins: Vec<String>,
    /// Serve a file that has no content type with the type of its extension
    #[arg(long)]
    pub(crate) guess_content_type: bool,
    /// Erasure code of new buckets [default: as for 'volume create']
    #[arg(long, value_name = "K+M")]
    pub(crate) code: Option<String>,
    /// Encrypt new buckets at rest; needs a secure cluster with a master key
    #[arg(long)]
    pub(crate) encrypt: bool,
    /// Memory for caches, transfers and connections [default: 2G]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    #[serde(deserialize_with = "super::size")]
    pub(crate) memory: Option<u64>,
    /// Cache the data that is read in this directory on a local disk
    #[arg(long, value_name = "DIR")]
    pub(crate) cache_dir: Option<PathBuf>,
    /// Size of the disk cache for all buckets together, at least 64M [default: 10G]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, requires = "cache_dir")]
    #[serde(deserialize_with = "super::size")]
    pub(crate) cache_size: Option<u64>,
    /// Share the disk cache with each volume's other clients that name this group
    #[arg(long, value_name = "NAME", requires = "cache_dir")]
    pub(crate) cache_group: Option<String>,
    /// Ports on which to listen for the group, one for each open bucket [default: any]
    #[arg(long, value_name = "PORT[-PORT]", value_parser = holdfast_process::units::parse_ports, requires = "cache_group")]
    #[serde(deserialize_with = "super::ports")]
    pub(crate) cache_port: Option<std::ops::RangeInclusive<u16>>,
    /// Buckets that can be in use at once [default: one per 2M of memory]
    #[arg(long, value_name = "COUNT")]
    pub(crate) open_buckets: Option<usize>,
    /// Define a target for event notifications; may be repeated
    #[arg(long = "webhook", value_name = "NAME=URL")]
    pub(crate) webhooks: Vec<String>,
    /// Send the headers in this file to that target, such as 'Authorization: Bearer TOKEN'; may be repeated
    #[arg(long = "webhook-header-file", value_name = "NAME=FILE")]
    pub(crate) webhook_header_files: Vec<String>,
    /// Send a JSON line for each request to this file or webhook
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) access_log: Option<String>,
    /// Send the headers in this file to the webhook of the access log
    #[arg(long, value_name = "FILE", requires = "access_log")]
    pub(crate) access_log_header_file: Option<PathBuf>,
    /// Serve the blob API from this volume, which may be in another cluster; may be repeated
    #[arg(long = "blob-volume", value_name = "[VOLMGR/]VOLUME[=CREDENTIAL]")]
    pub(crate) blob_volumes: Vec<String>,
    /// The command has the global option instead.
    #[arg(skip)]
    pub(crate) credential: Option<PathBuf>,
}

impl S3Config {
    pub(crate) fn header_files(&self) -> impl Iterator<Item = PathBuf> {
        let named = self.webhook_header_files.iter().filter_map(|it| it.split_once('='));
        named.map(|(_, file)| PathBuf::from(file)).chain(self.access_log_header_file.clone())
    }

    pub(crate) fn address(&self) -> Result<SocketAddr> {
        parse_listen(self.listen.as_deref().unwrap_or("127.0.0.1:9000")).map_err(anyhow::Error::msg)
    }
}
