//! A path that a user reaches through their mount, without a credential or a connection of their own.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_client_fuse::questions::Channel;
use holdfast_control::Address;
use holdfast_process::identity;
use holdfast_proto::volume::Report;
use holdfast_proto::volume::query::Subject;
use holdfast_volume::as_path;

use super::admin::AdminArgs;
use super::location::{Access, Location, Route, through_mount};

/// A firewall may keep users from the volume managers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct OwnPlace {
    pub(crate) channel: Channel,
    pub(crate) volume: String,
    /// The channel's top, from the volume's root.
    pub(crate) above: PathBuf,
    /// From the channel's top. It need not exist.
    pub(crate) path: PathBuf,
    /// The inode of the deepest directory of the path that exists.
    pub(crate) directory: u64,
}

/// Tells a user who was asked for a credential how to do without one.
pub(crate) fn suggest_mine(error: anyhow::Error) -> anyhow::Error {
    // The reason of a denial arrives as text.
    let text = format!("{error:#}");
    if nix::unistd::geteuid().is_root() && text.contains("access denied") {
        return anyhow!(
            "{text}\nFor the files and quotas of all users, give an admin credential with --credential. --mine needs none, and covers those of the calling user."
        );
    }
    if !text.contains("requires a credential") {
        return error;
    }
    anyhow!(
        "{error:#}\nFor your own files, quotas and snapshots, use --mine in a directory of the mount; that needs no credential."
    )
}

impl OwnPlace {
    /// With `mine`, and for a user other than root who names or works in a directory of a mount, names no cluster, and has no admin
    /// credential. An open cluster treats every user as an administrator, so there it takes `mine`.
    pub(crate) async fn wanted(args: &AdminArgs, at: Option<&Location>, mine: bool) -> Result<Option<Self>> {
        let here = OsString::from(".").into();
        if mine {
            return Self::of(at.unwrap_or(&here)).await.map(Some);
        }
        let is_administrator = nix::unistd::geteuid().is_root()
            || args.volmgr.is_some()
            || identity::named().or_else(identity::admin_login).is_some()
            || std::fs::File::open(identity::expected_admin_file()).is_ok();
        let is_on_mount = || match at {
            Some(at) => matches!(at.address(), Ok(Address::Local(_))),
            None => std::env::current_dir().is_ok_and(|it| through_mount(&it).is_ok()),
        };
        if is_administrator || !is_on_mount() {
            return Ok(None);
        }
        let direct = async {
            let admin =
                if let Some(at) = at { at.connect(args, Access::Inspect).await?.0 } else { args.connect().await? };
            anyhow::Ok(admin.cluster().await?)
        };
        if matches!(tokio::time::timeout(PROBE_TIMEOUT, Box::pin(direct)).await, Ok(Ok(_))) {
            return Ok(None);
        }
        Self::of(at.unwrap_or(&here)).await.map(Some)
    }

    pub(crate) async fn of(at: &Location) -> Result<Self> {
        let Address::Local(path) = at.local_address()? else { bail!("give a path on a mount") };
        let text = path.display().to_string();
        let place = tokio::task::spawn_blocking(move || Self::open(&path)).await?.context(text.clone())?;
        let report = place.channel.query(Subject::OwnSummary(true), Default::default()).await.context(text)?;
        Ok(Self { above: report.paths.iter().map(|path| as_path(path)).collect(), ..place })
    }

    /// All pages of a personal subject.
    pub(crate) async fn pages(&self, subject: Subject) -> Result<Vec<Report>> {
        let (mut pages, mut next) = (Vec::new(), Some(Default::default()));
        while let Some(cursor) = next {
            next = pages.push_mut(self.channel.query(subject, cursor).await?).next.take();
        }
        Ok(pages)
    }

    fn open(path: &Path) -> Result<Self> {
        let (Route { source, mounted, names, .. }, _) = through_mount(&std::path::absolute(path)?)?;
        ensure!(names.iter().all(|name| name != ".."), "the path must not contain '..'");
        let directory = mounted.unwrap_or_default().canonicalize()?;
        // The table would not say why it refuses a directory that the user cannot search.
        let inode = directory.join(".").metadata()?.ino();
        let channel = Channel::above(&directory)?;
        let path = directory.strip_prefix(&channel.top)?.iter().chain(&names).collect();
        Ok(Self { channel, volume: source.volume, above: PathBuf::new(), path, directory: inode })
    }
}
