//! The settings of a web console: the section `[console]`, or the options of `holdfast console`.

use std::net::SocketAddr;
use std::path::PathBuf;

use holdfast_process::listen::parse_listen;
use serde::Deserialize;

/// The settings of a web console.
#[derive(clap::Args, Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConsoleConfig {
    /// Address to listen on [default: 127.0.0.1:7480]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: Option<String>,
    /// Serve HTTPS, with this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Serve plain HTTP beyond loopback
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Answer to this host name, besides localhost and IP addresses; may be repeated
    #[arg(long = "domain", value_name = "NAME")]
    #[serde(deserialize_with = "super::list::one_or_many")]
    pub(crate) domains: Vec<String>,
    /// Directory of the console's users [default: that of your running 'up --console', or /etc/holdfast/console-users]
    #[arg(long, global = true, value_name = "DIR")]
    pub users: Option<PathBuf>,
    /// Offer the object browser, with the S3 gateway that browsers reach at this URL
    #[arg(long, value_name = "URL")]
    pub(crate) s3_endpoint: Option<String>,
    /// The command has the global option instead.
    #[arg(skip)]
    pub(crate) credential: Option<PathBuf>,
}

impl ConsoleConfig {
    pub(crate) const LISTEN_DEFAULT: &str = "127.0.0.1:7480";

    pub(crate) fn address(&self) -> anyhow::Result<SocketAddr> {
        parse_listen(self.listen.as_deref().unwrap_or(Self::LISTEN_DEFAULT)).map_err(anyhow::Error::msg)
    }
}
