//! The S3 gateway of `up --s3` and the web console of `up --console`. They run in the process of `up`.

#[cfg(feature = "s3")]
mod s3;

use anyhow::Result;
use futures::future::BoxFuture;
use holdfast_process::identity::ADMIN_FILE;
use holdfast_proto::security::AccessKey;
use serde_json::Value;

use super::plan::Plan;

/// The gateways that were asked for.
#[derive(Default)]
pub struct Gateways {
    /// The S3 gateway.
    pub s3: Option<Gateway>,
    /// The console's fields in the ready line, and its ready message.
    pub console: Option<(Value, String)>,
    /// Each owns a server, and stops it when it is awaited.
    shutdowns: Vec<BoxFuture<'static, ()>>,
}

/// An S3 gateway, with a key for all volumes.
#[allow(missing_docs, reason = "the names explain them")]
pub struct Gateway {
    pub url: String,
    pub key: AccessKey,
    /// The user has the secret, so it stays out of the output, which may be the log of a container.
    pub is_chosen: bool,
}

impl Gateways {
    pub(super) async fn start(plan: &Plan, volmgr: &str) -> Result<Self> {
        let mut started = Self::default();
        #[cfg(feature = "s3")]
        if let Some(listen) = plan.args.s3 {
            let (gateway, server) = Box::pin(s3::start(listen, plan, volmgr)).await?;
            started.s3 = Some(gateway);
            started.shutdowns.push(Box::pin(async move { server.shutdown().await }));
        }
        #[cfg(feature = "console")]
        if let Some(listen) = plan.args.console {
            // `holdfast console user` recognizes it.
            holdfast_storage::create_directories(&plan.layout.console_users())?;
            let own = started.s3.as_ref().map(|s3| s3.url.parse::<holdfast_console::Endpoint>()).transpose()?;
            let config = holdfast_console::Config {
                listen,
                tls: None,
                domains: Vec::new(),
                volmgr: volmgr.to_owned(),
                credential: Some(plan.layout.volmgr(0).join(ADMIN_FILE)),
                users: holdfast_console::Users(plan.layout.console_users()),
                s3: plan.args.s3_endpoint.clone().or(own),
            };
            let console = crate::gateways::console::Console::start(config).await?;
            let console = if listen.ip().is_loopback() { console.with_link()? } else { console };
            started.console = Some((console.json(), console.text()));
            started.shutdowns.push(Box::pin(async move { console.server.shutdown().await }));
        }
        Ok(started)
    }

    pub(super) async fn shutdown(self) {
        for shutdown in self.shutdowns.into_iter().rev() {
            shutdown.await;
        }
    }
}
