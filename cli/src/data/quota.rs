//! `holdfast quota`: sets, lists and removes the quotas of directories, users and groups.

use std::num::NonZero;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_admin::text::show_path;
use holdfast_admin::volume::{COUNTED, quota_state};
use holdfast_common::InodeId;
use holdfast_mirror::path_of;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Account, AccountKind, Quota};
use holdfast_volume::as_path;
use serde_json::{Value, json};

use crate::common::admin::{Administer, cell, nonzero, print};
use crate::common::lists::{self, List};
use crate::common::location::{Location, PATH_OR_ALL, PlaceArg};
use crate::common::output::{listing, listing_or, parse_quota, row, show_size, with_path};
use crate::common::own::{OwnPlace, suggest_mine};
use crate::common::owners::{group_name, parse_group, parse_user, user_name};
use crate::common::place::{Place, with_place};
use crate::common::progress::{Progress, bar, waiting_for_mounts};

const QUOTA_HELP: &str = "\
A quota limits everything below a directory, or everything that a user or group owns in a volume.
Beyond it, writing and creating fail with EDQUOT. A quota without limits only tracks usage.

Examples:
  holdfast quota set /mnt/demo/project --size 100G --inodes 1000000
  holdfast quota set demo --user 1000 --size 10G
  holdfast quota set demo --default-user --size 5G
  holdfast quota list demo
  holdfast quota list --mine /mnt/demo/project
  holdfast quota remove demo/project";

#[derive(Args, Debug)]
pub(crate) struct AccountArgs {
    #[command(flatten)]
    pub(crate) at: PlaceArg,
    /// The quota of this user name or ID; PATH must be a volume's root
    #[arg(long, value_parser = parse_user, conflicts_with = "group")]
    pub(crate) user: Option<u32>,
    /// The quota of this group name or ID; PATH must be a volume's root
    #[arg(long, value_parser = parse_group)]
    pub(crate) group: Option<u32>,
    /// The quota of each user who has no other, except root; PATH must be a volume's root
    #[arg(long, conflicts_with_all = ["user", "group"])]
    pub(crate) default_user: bool,
}

#[derive(Debug, Subcommand)]
#[command(after_help = QUOTA_HELP)]
pub(crate) enum QuotaCommand {
    /// Create a quota or change its limits
    #[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        account: AccountArgs,
        /// Maximum amount of data, such as 500M or 2T; 0 or 'none' for no limit
        #[arg(long, value_parser = parse_quota, group = "limits")]
        size: Option<u64>,
        /// Maximum number of files and directories; 0 or 'none' for no limit
        #[arg(long, value_name = "COUNT", value_parser = parse_count, group = "limits")]
        inodes: Option<u64>,
        /// Do not wait until the existing files are counted
        #[arg(long)]
        no_wait: bool,
    },
    /// List the quotas that apply within a directory, with their usage
    List {
        #[arg(help = PATH_OR_ALL)]
        path: Option<Location>,
        /// Only the quotas that limit you there, through the mount; the default on a secure cluster without a credential
        #[arg(long)]
        mine: bool,
    },
    /// Remove a quota
    #[command(alias = "delete")]
    Remove(AccountArgs),
}

fn parse_count(text: &str) -> Result<u64> {
    if parse_quota(text) == Ok(0) { Ok(0) } else { text.parse().context("expected a whole number, or 'none'") }
}

const HEAD: [&str; 8] = ["KIND", "NAME", "USED", "LIMIT", "INODES", "INODE LIMIT", "USE%", "STATE"];

pub(crate) async fn run(Administer { command, admin }: Administer<QuotaCommand>) -> Result<()> {
    let json = admin.json;
    match &command {
        QuotaCommand::List { path, mine } => match OwnPlace::wanted(&admin, path.as_ref(), *mine).await? {
            Some(own) => list_own(&own, json).await,
            None => lists::of_place(&admin, path.as_ref(), list).await.map_err(suggest_mine),
        },
        QuotaCommand::Set { account, size, inodes, no_wait } => {
            with_place(&admin, &account.at.path, async |place| {
                let account = account_of(place, account).await?;
                set(place, account, *size, *inodes).await.context("cannot set the quota")?;
                let row = Row { quota: count(place, account, *no_wait, json).await?, path: place.path.clone() };
                print(json, row.json(), listing(HEAD, [row.cells(&place.volume)]))
            })
            .await
        }
        QuotaCommand::Remove(account) => {
            with_place(&admin, &account.at.path, async |place| {
                let account = account_of(place, account).await?;
                let row = Row { quota: existing(place, account).await?, path: place.path.clone() };
                ensure!(!row.quota.is_default, "the user has only the default quota; see --default-user");
                let barrier = place.fs.manage(Change::RemoveQuota(account)).await?;
                if find(place, account).await?.is_some() {
                    enforce(place, barrier).await?;
                }
                let text = format!("removed the quota of {} {}", row.kind(), row.name(&place.volume));
                print(json, json!({ "removed": row.json() }), text)
            })
            .await
        }
    }
}

async fn account_of(place: &Place, args: &AccountArgs) -> Result<Account> {
    let directory = place.live_directory().await?;
    let (kind, id) = match (args.user, args.group) {
        (Some(uid), _) => (AccountKind::User, uid.into()),
        (_, Some(gid)) => (AccountKind::Group, gid.into()),
        _ if args.default_user => (AccountKind::DefaultUser, 0),
        _ => (AccountKind::Directory, directory.0),
    };
    ensure!(
        kind == AccountKind::Directory || directory == InodeId::ROOT,
        "user and group quotas apply to a whole volume; give '{}' as the path",
        place.volume
    );
    Ok(Account { kind: kind.into(), id })
}

async fn all(place: &Place) -> Result<Vec<Quota>> {
    Ok(place.fs.query_all(Subject::Quotas(true), |page| page.quotas).await?)
}

async fn find(place: &Place, account: Account) -> Result<Option<Quota>> {
    Ok(all(place).await?.into_iter().find(|it| it.account == Some(account)))
}

async fn existing(place: &Place, account: Account) -> Result<Quota> {
    find(place, account).await?.with_context(|| format!("no such quota; see 'holdfast quota list {}'", place.volume))
}

/// A limit that is not given stays as it is.
async fn set(place: &Place, account: Account, size: Option<u64>, inodes: Option<u64>) -> Result<()> {
    let former = find(place, account).await?.unwrap_or_default();
    let (limit_bytes, limit_inodes) = (size.unwrap_or(former.limit_bytes), inodes.unwrap_or(former.limit_inodes));
    let quota = Quota { account: Some(account), limit_bytes, limit_inodes, ..Quota::default() };
    enforce(place, place.fs.manage(Change::SetQuota(quota)).await?).await
}

async fn enforce(place: &Place, barrier: u64) -> Result<()> {
    waiting_for_mounts(place.fs.pass_barrier(barrier)).await.context("it takes effect once all mounts have flushed")
}

/// The leader counts too, but pauses between its rounds.
async fn count(place: &Place, account: Account, no_wait: bool, json: bool) -> Result<Quota> {
    let (mut line, end) = (Progress::begin(json), place.fs.summary().await?.next_inode);
    loop {
        let quota = existing(place, account).await?;
        if no_wait || quota.counted_below == COUNTED {
            return Ok(quota);
        }
        line.show(|_| format!("counting existing files {}", bar(quota.counted_below, end)));
        place.fs.manage(Change::CountQuota(true)).await?;
    }
}

async fn list(place: &Place) -> Result<List> {
    place.existing()?;
    let mut rows = Vec::new();
    for quota in all(place).await? {
        let path = match quota.account.filter(|it| it.kind() == AccountKind::Directory) {
            Some(account) => path_of(&place.fs, InodeId(account.id)).await?,
            None => Some(PathBuf::new()),
        };
        rows.extend(
            path.filter(|it| it.starts_with(&place.path) || place.path.starts_with(it)).map(|path| Row { quota, path }),
        );
    }
    rows.sort_by_cached_key(|row| (row.account().kind, row.path.clone()));
    Ok(list_of(&rows, &place.volume, &format!("{place} has no quotas")))
}

fn list_of(rows: &[Row], volume: &str, empty: &str) -> List {
    (rows.iter().map(Row::json).collect(), listing_or(HEAD, rows.iter().map(|row| row.cells(volume)), empty))
}

async fn list_own(own: &OwnPlace, json: bool) -> Result<()> {
    let mut rows = Vec::new();
    for page in own.pages(Subject::OwnQuotas(own.directory)).await.context("cannot list your quotas")? {
        for (quota, below) in page.quotas.into_iter().zip(&page.paths) {
            let is_directory = quota.account.is_some_and(|it| it.kind() == AccountKind::Directory);
            let path = if is_directory { own.above.iter().chain(as_path(below)).collect() } else { PathBuf::new() };
            rows.push(Row { quota, path });
        }
    }
    let (value, text) = list_of(&rows, &own.volume, "you have no quotas here; 'df' shows the limit of the mount");
    print(json, value, text)
}

struct Row {
    quota: Quota,
    /// The root for a user or group.
    path: PathBuf,
}

impl Row {
    fn account(&self) -> Account {
        self.quota.account.unwrap_or_default()
    }

    fn kind(&self) -> String {
        self.account().kind().as_str_name().to_lowercase()
    }

    fn name(&self, volume: &str) -> String {
        let id = u32::try_from(self.account().id).unwrap_or(u32::MAX);
        match self.account().kind() {
            AccountKind::Directory => format!("{volume}/{}", show_path(&self.path)).trim_end_matches('/').to_owned(),
            AccountKind::User => user_name(id),
            AccountKind::Group => group_name(id),
            AccountKind::DefaultUser => volume.to_owned(),
        }
    }

    fn cells(&self, volume: &str) -> Vec<String> {
        let Quota { used_bytes, limit_bytes, used_inodes, limit_inodes, .. } = self.quota;
        let limit = cell((limit_bytes > 0).then(|| show_size(limit_bytes)));
        let has_usage = self.account().kind() != AccountKind::DefaultUser;
        row![
            self.kind() + if self.quota.is_default { " (default)" } else { "" },
            self.name(volume),
            cell(has_usage.then(|| show_size(used_bytes))),
            limit,
            cell(has_usage.then_some(used_inodes)),
            nonzero(limit_inodes),
            cell(self.quota.percent().filter(|_| has_usage).map(|it| format!("{it}%"))),
            quota_state(&self.quota)
        ]
    }

    fn json(&self) -> Value {
        let value = json!({
            "kind": self.kind(), "id": self.account().id, "state": quota_state(&self.quota),
            "used_bytes": self.quota.used_bytes, "limit_bytes": NonZero::new(self.quota.limit_bytes),
            "used_inodes": self.quota.used_inodes, "limit_inodes": NonZero::new(self.quota.limit_inodes),
            "used_percent": self.quota.percent(), "is_default": self.quota.is_default,
        });
        with_path(value, "path", &self.path)
    }
}
