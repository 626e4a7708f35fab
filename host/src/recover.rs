//! Metanodes that lost their log get a new one: by themselves where they are started, or by `holdfast metanode recover`.

use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_metanode::{RecoverConfig, RecoverFailed, Recovered, recover};

use crate::roles::RoleConfig;

/// Pauses between two tries, each of which reads what is left of the log.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// Waits until a metanode that lost its log has one again: a new one, or its own that somebody put back.
pub(crate) async fn until_back(role: &RoleConfig) {
    let RoleConfig { dir, volmgrs: Some(volmgr), .. } = role else { return };
    let config = RecoverConfig { directory: dir.clone(), volmgr: volmgr.clone(), force: false };
    let tell = |why: &str| tracing::warn!(directory = %dir.display(), "metanode has lost its log and is waiting to recover: {why}");
    loop {
        match until_decided(config.clone(), tell).await {
            Ok(recovered) => return tracing::warn!("{}", sentence(&recovered)),
            Err(RecoverFailed::Healthy(_)) => return tokio::time::sleep(PAUSE).await,
            // No start meanwhile: each raises the generation, and an older copy would overtake its original.
            Err(error) => tell(&error.to_string()),
        }
        tokio::time::sleep(PAUSE_MAX).await;
    }
}

/// Tries again while there is something to wait for. `tell` hears each reason once.
pub async fn until_decided(config: RecoverConfig, tell: impl Fn(&str)) -> Result<Recovered, RecoverFailed> {
    let (mut pauses, mut told) = (Backoff::new(PAUSE, PAUSE_MAX), String::new());
    loop {
        match recover(config.clone()).await {
            Err(RecoverFailed::NotYet(why)) if why == told => {}
            Err(RecoverFailed::NotYet(why)) => {
                tell(&why);
                told = why;
            }
            decided => return decided,
        }
        tokio::time::sleep(pauses.next_pause()).await;
    }
}

/// The result as a message.
pub fn sentence(Recovered { node, set_aside }: &Recovered) -> String {
    let kept = set_aside.as_ref().map(|path| format!("; the old log is kept at {}", path.display()));
    format!(
        "metanode {node} has a new log and will resynchronize its metadata when it starts{}",
        kept.unwrap_or_default()
    )
}
