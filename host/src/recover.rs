//! Metanodes that lost their log get a new one: by themselves where they are started, or by `holdfast metanode recover`.

use std::time::Duration;

use backon::Retryable;
use holdfast_common::Backoff;
use holdfast_metanode::{RecoverConfig, RecoverFailed, Recovered, recover};

use crate::roles::RoleConfig;

/// Paces the starts of a metanode whose log looks healthy, and yet does not open.
const HEALTHY_PAUSE: Duration = Duration::from_secs(1);

/// Waits until a metanode that lost its log has one again: a new one, or its own that somebody put back.
pub(crate) async fn until_back(role: &RoleConfig) {
    let RoleConfig { dir, volmgrs: Some(volmgr), .. } = role else { return };
    let config = RecoverConfig { directory: dir.clone(), volmgr: volmgr.clone(), force: false };
    let tell = |why: &str| tracing::warn!(directory = %dir.display(), "metanode has lost its log and is waiting to recover: {why}");
    let attempt = || until_decided(config.clone(), tell);
    // No start meanwhile: each raises the generation, and an older copy would overtake its original.
    let lacks_log = |error: &RecoverFailed| !matches!(error, RecoverFailed::Healthy(_));
    match attempt.retry(Backoff::BACKGROUND).when(lacks_log).notify(|error, _| tell(&error.to_string())).await {
        Ok(recovered) => tracing::warn!("{}", sentence(&recovered)),
        Err(_) => tokio::time::sleep(HEALTHY_PAUSE).await,
    }
}

/// Tries again while there is something to wait for. `tell` hears each reason once.
pub async fn until_decided(config: RecoverConfig, tell: impl Fn(&str)) -> Result<Recovered, RecoverFailed> {
    let (attempt, mut told) = (|| recover(config.clone()), String::new());
    let tell_news = move |error: &RecoverFailed, _| {
        if let RecoverFailed::NotYet(why) = error
            && std::mem::replace(&mut told, why.clone()) != *why
        {
            tell(why);
        }
    };
    attempt.retry(Backoff::BACKGROUND).when(|error| matches!(error, RecoverFailed::NotYet(_))).notify(tell_news).await
}

/// The result as a message.
pub fn sentence(Recovered { node, set_aside }: &Recovered) -> String {
    let kept = set_aside.as_ref().map(|path| format!("; the old log is kept at {}", path.display()));
    format!(
        "metanode {node} has a new log and will resynchronize its metadata when it starts{}",
        kept.unwrap_or_default()
    )
}
