//! The `webhook` of a volume manager.

use anyhow::Result;
use holdfast_outbound::Webhook;

/// The receiver of alerts.
#[derive(Clone)]
pub struct AlertTarget {
    pub(crate) webhook: Webhook,
    pub(crate) is_alertmanager: bool,
}

/// The URL may contain a token.
impl std::fmt::Debug for AlertTarget {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("AlertTarget").finish_non_exhaustive()
    }
}

impl AlertTarget {
    /// Alertmanager's API is known by its path. Any other receiver gets Slack's form.
    pub(crate) fn new(url: &str) -> Result<Self> {
        let path = url.split('?').next().unwrap_or_default().trim_end_matches('/');
        let webhook = url.parse().map_err(|why| anyhow::anyhow!("webhook: {why}"))?;
        Ok(Self { webhook, is_alertmanager: path.ends_with("/api/v2/alerts") })
    }
}
