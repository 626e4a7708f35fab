//! The background jobs that run beside each volume manager.

use std::path::Path;
use std::sync::Arc;

use crate::alert_target::AlertTarget;
use crate::service::Group;
use crate::volmgr_job::Job;
use crate::{alerts, dedupe, purges};

/// Starts all jobs of the volume manager with this address and directory.
pub(crate) fn start(volmgr: &str, directory: &Path, target: Option<AlertTarget>) -> Group {
    let jobs = [
        Job::new("scheduler", volmgr, directory, Arc::new(|job, stop| Box::pin(dedupe::repeat(job, stop)))),
        Job::new("purger", volmgr, directory, Arc::new(|job, stop| Box::pin(purges::repeat(job, stop)))),
        #[cfg(feature = "backup")]
        Job::new("backups", volmgr, directory, Arc::new(|job, stop| Box::pin(crate::backups::repeat(job, stop)))),
    ];
    let alerter = target.map(|target| {
        Job::new(
            "alerts",
            volmgr,
            directory,
            Arc::new(move |job, stop| Box::pin(alerts::repeat(job, target.clone(), stop))),
        )
    });
    Group::start(jobs.into_iter().chain(alerter), false)
}
