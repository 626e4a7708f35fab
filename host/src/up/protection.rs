//! Whether a cluster of `up` is secure, and the securing of an open one at its start.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use backon::Retryable;
use holdfast_admin::{Admin, Error};
use holdfast_common::Backoff;
use holdfast_node::{security, superblock};
use holdfast_proto::security::{Mode, Overview};

use super::members::RoleInfo;
use super::progress::Progress;
use crate::config::UpArgs;
use crate::enrollment::{self, LocalAuthority};

/// Longest wait until the nodes and tables have reported their levels, or have confirmed a mode.
const STEP_WAIT: Duration = Duration::from_secs(20);

/// How a cluster starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Protection {
    /// Its nodes have certificates, or get them before they start.
    pub(super) is_secure: bool,
    /// [`secure`] is due once they run.
    pub(super) is_to_be_secured: bool,
}

impl Protection {
    /// `volmgr` is the directory of the first volume manager.
    pub(super) fn of(args: &UpArgs, volmgr: &Path) -> Result<Self> {
        // A node that has lost its policy requires TLS.
        let enrolled = || security::policy_in(volmgr).map_or(Mode::Required, |policy| policy.mode());
        let mode = match security::is_enrolled(volmgr) {
            true => Some(enrolled()),
            false => superblock::exists(volmgr).then_some(Mode::Open),
        };
        Self::decide(args, mode, security::is_declared_open(volmgr))
    }

    /// `mode` is `None` for a new cluster. An exposed gateway is refused here, before the cluster is secured for good.
    fn decide(args: &UpArgs, mode: Option<Mode>, is_declared_open: bool) -> Result<Self> {
        let chosen = Self::choose(args, mode, is_declared_open)?;
        if let Some(address) = args.exposed_s3().filter(|_| chosen.is_secure || chosen.is_to_be_secured) {
            bail!(
                "S3 at {address} would use plain HTTP beyond loopback; run 'holdfast s3 serve' with TLS, or add --insecure"
            );
        }
        Ok(chosen)
    }

    fn choose(args: &UpArgs, mode: Option<Mode>, is_declared_open: bool) -> Result<Self> {
        let dir = args.dir.display();
        let Some(mode) = mode.filter(|mode| *mode != Mode::Required) else {
            ensure!(mode.is_none() || !args.open, "{dir} holds a secure cluster, which cannot be opened; omit --open");
            return Ok(Self { is_secure: !args.open, is_to_be_secured: false });
        };
        // Clients on other hosts would lose access. Those of S3 and the console have keys and tokens of their own.
        let metrics = args.metrics.filter(|_| !args.open_metrics);
        let is_local = metrics.into_iter().chain([args.listen]).all(|address| address.ip().is_loopback());
        let is_demanded = args.secure || args.encrypt;
        if is_demanded && !is_local && mode < Mode::Mixed {
            bail!(
                "{dir} holds an open cluster; start it without --secure or --encrypt, then run 'holdfast security enable --dir {dir}'"
            );
        }
        let is_wanted = is_demanded || !(args.open || is_declared_open);
        // While the nodes enroll, they use plaintext with each other.
        Ok(Self { is_secure: mode == Mode::Mixed, is_to_be_secured: is_local && is_wanted })
    }
}

/// Takes a running cluster to the mode `required`, from wherever an earlier attempt stopped. `admin` is what started the cluster, and
/// `roles` begin with the first volume manager.
///
/// Changes nothing if the cluster has a node that is not among them: that node would be locked out.
pub(super) async fn secure(admin: &Admin, roles: &[RoleInfo], progress: &Progress) -> Result<LocalAuthority> {
    progress.say("securing the cluster".to_owned());
    let dirs = Vec::from_iter(roles.iter().map(|role| role.directory.clone()));
    // Ports change at each start, and a volume manager's new address may not be recorded yet.
    let own = dirs.iter().map(|dir| Ok(enrollment::node_in(dir)?.node)).collect::<Result<Vec<_>>>()?;
    if let Some(other) = admin.cluster().await?.nodes.iter().find(|it| !it.removed && !own.contains(&it.node)) {
        bail!("'up' does not run the node at {}; see 'holdfast security enable --help'", other.address);
    }
    let local = match LocalAuthority::among(&dirs) {
        Some(local) => local,
        None => {
            let enable = || Box::pin(LocalAuthority::enable(&dirs[0], admin));
            let is_early = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(Error::Volmgr(..)));
            enable.retry(Backoff::PROMPT.within(STEP_WAIT)).when(is_early).await?
        }
    };
    // No other volume manager may have a certificate yet.
    let volmgr = &roles[0].address;
    let admin = local.admin(volmgr).await?;
    // An interrupted attempt may have been issued certificates that it did not store.
    for dir in dirs.iter().filter(|dir| !security::is_enrolled(dir)) {
        enrollment::revoke_if_issued(&admin, &enrollment::node_in(dir)?.name()).await?;
    }
    Box::pin(enrollment::join(&dirs, volmgr, None)).await?;
    if !local.admin_file().exists() {
        local.reset_admin(&admin).await?;
    }
    for mode in [Mode::Mixed, Mode::Required] {
        progress.say(format!("securing the cluster: waiting for the mode {}", mode.as_str_name().to_lowercase()));
        let is_confirmed = |it: &Overview| it.mode() >= mode && it.unconfirmed.is_empty();
        admin.await_cluster(STEP_WAIT, |it| it.security.as_ref().is_some_and(is_confirmed)).await?;
        // The sessions of the last run have no credential, and need not be waited for.
        admin.require_security(true).await?;
    }
    Ok(local)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn a_cluster_stays_open_only_on_purpose_or_for_other_hosts() {
        const REMOTE: &str = "--listen 10.0.0.1:7400 --remote-clients";
        for (options, mode, is_declared_open, expected) in [
            ("", None, false, Some((true, false))),
            (REMOTE, None, false, Some((true, false))),
            ("--open", None, false, Some((false, false))),
            ("", Some(Mode::Required), true, Some((true, false))),
            ("--open", Some(Mode::Required), false, None),
            ("", Some(Mode::Open), false, Some((false, true))),
            ("--s3 0.0.0.0:9000 --insecure", Some(Mode::Open), false, Some((false, true))),
            ("--s3 0.0.0.0:9000", Some(Mode::Open), false, None),
            ("--s3 0.0.0.0:9000", None, false, None),
            ("--s3 0.0.0.0:9000 --open", None, false, Some((false, false))),
            ("", Some(Mode::Enrolling), false, Some((false, true))),
            ("", Some(Mode::Mixed), false, Some((true, true))),
            ("", Some(Mode::Open), true, Some((false, false))),
            ("--open", Some(Mode::Open), false, Some((false, false))),
            ("--secure", Some(Mode::Open), true, Some((false, true))),
            (REMOTE, Some(Mode::Open), false, Some((false, false))),
            ("--metrics 0.0.0.0:7409", Some(Mode::Open), false, Some((false, false))),
            ("--secure --listen 10.0.0.1:7400", Some(Mode::Open), false, None),
        ] {
            let words = ["up", "--no-mount"].into_iter().chain(options.split_whitespace());
            let args = UpArgs::from_arg_matches(&UpArgs::augment_args(Command::new("up")).get_matches_from(words));
            let decided = Protection::decide(&args.unwrap(), mode, is_declared_open).ok();
            assert_eq!(decided.map(|it| (it.is_secure, it.is_to_be_secured)), expected, "{options} {mode:?}");
        }
    }
}
