//! The state that all connections share.

use holdfast_admin::Admin;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::audit::Audit;
use crate::clients::Clients;
use crate::config::Config;
use crate::error::Result;
use crate::monitor::Monitor;
use crate::sessions::Sessions;
use crate::sso::Sso;

/// Changes in progress at once, and likewise queries of snapshots and quotas, and logins with S3 keys or issuers.
pub(crate) const JOBS_MAX: u8 = 8;

pub(crate) struct Console {
    pub(crate) config: Config,
    pub(crate) admin: Admin,
    pub(crate) monitor: Monitor,
    pub(crate) clients: Clients,
    pub(crate) audit: Audit,
    pub(crate) sessions: Mutex<Sessions>,
    pub(crate) sso: Sso,
    pub(crate) changes: Semaphore,
    pub(crate) logins: Semaphore,
    pub(crate) table_queries: Semaphore,
}

impl Console {
    pub(crate) async fn connect(config: Config) -> Result<Self> {
        let admin = Admin::connect(&config.volmgr, &config.keyring()?).await?;
        let (monitor, sso) = (Monitor::start(&admin).await?, Sso::default());
        sso.refresh(&admin).await;
        Ok(Self {
            monitor,
            sso,
            config,
            admin,
            clients: Clients::default(),
            audit: Audit::default(),
            sessions: Mutex::default(),
            changes: Semaphore::new(JOBS_MAX.into()),
            logins: Semaphore::new(JOBS_MAX.into()),
            table_queries: Semaphore::new(JOBS_MAX.into()),
        })
    }
}
