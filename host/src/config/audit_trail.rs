//! The settings of an audit trail: an `[[audit_trail]]` section, or the arguments of `holdfast audit-trail`.

use std::path::PathBuf;

use serde::Deserialize;

/// The settings of an audit trail.
#[derive(clap::Args, Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditTrailConfig {
    /// The command resolves an argument of its own.
    #[arg(skip)]
    #[serde(deserialize_with = "super::replication::local_volume")]
    pub volume: String,
    /// The file or webhook that gets the lines
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) to: String,
    /// The file that remembers what was sent; required for a webhook [default: FILE.cursor]
    #[arg(long, value_name = "FILE")]
    pub(crate) cursor_file: Option<PathBuf>,
    /// Send the headers in this file to the webhook, such as 'Authorization: Bearer TOKEN'
    #[arg(long, value_name = "FILE")]
    pub(crate) header_file: Option<PathBuf>,
    /// The command has the global option instead.
    #[arg(skip)]
    pub(crate) credential: Option<String>,
}
