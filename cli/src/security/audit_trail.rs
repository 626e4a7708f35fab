//! `holdfast audit-trail`.

use anyhow::Result;
use holdfast_host::audit_trail::AuditTrail;
use holdfast_host::config::AuditTrailConfig;

use crate::common::admin::AdminArgs;
use crate::common::location::{Access, Location};

const HELP: &str = "\
Runs in the foreground, and sends each change with its author as a JSON line, at least once.
To run it in a host's service, add an [[audit_trail]] section to the configuration.

Examples:
  holdfast volume set demo --change-feed on
  holdfast audit-trail demo --to /var/log/holdfast-demo.jsonl
  holdfast audit-trail demo --to https://logs.example.com/ingest --cursor-file demo.cursor";

#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct AuditTrailArgs {
    /// The volume: its name, its mount point, or [HOST]:/VOLUME
    #[arg(value_name = "VOLUME")]
    at: Location,
    #[command(flatten)]
    config: AuditTrailConfig,
    #[command(flatten)]
    admin: AdminArgs,
}

pub(crate) async fn run(AuditTrailArgs { at, mut config, admin }: AuditTrailArgs) -> Result<()> {
    holdfast_process::urls::hide_arguments();
    let source = at.volume(&admin.volmgr(), Access::Inspect).await?;
    // Any other failure may pass, and is retried.
    let found = async {
        crate::common::admin::connect(&source.volmgr).await?.volume(&source.volume).await.map_err(anyhow::Error::from)
    };
    if let Err(error) = found.await
        && matches!(error.downcast_ref(), Some(holdfast_admin::Error::Volmgr(tonic::Code::NotFound, _)))
    {
        return Err(error);
    }
    config.volume = source.volume;
    let trail = AuditTrail::new(config, source.volmgr)?;
    Box::pin(trail.check()).await?;
    holdfast_host::service::run(&trail, admin.json).await
}
