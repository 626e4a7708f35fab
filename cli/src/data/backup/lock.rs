//! `holdfast backup lock`.

use anyhow::Result;
use holdfast_admin::text::{counted, shell_quoted};
use holdfast_backup::pending_locks;
use holdfast_mirror::locks::Pending;
use serde_json::json;

use crate::common::admin::print;
use crate::common::confirm;
use crate::common::location::PlaceArg;
use crate::common::output::show_time_ns;
use crate::common::place::{Place, Sessions};

const LOCK_HELP: &str = "\
A restore leaves the locks off with --no-locks, and in a directory of a volume without Object Lock.
This command covers every restored version that has not been modified since. It cannot be undone.

Examples:
  holdfast backup lock restored";

#[derive(clap::Args, Debug)]
#[command(after_help = LOCK_HELP)]
pub(crate) struct LockArgs {
    #[command(flatten)]
    at: PlaceArg,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

fn consequence(place: &Place, locks: Pending) -> String {
    let until = match locks.until_ms {
        0 => "their legal holds are released".to_owned(),
        until_ms => show_time_ns(until_ms.saturating_mul(1_000_000)),
    };
    format!("volume '{}' cannot be deleted until {until}", place.volume)
}

/// The state of a restore's locks, if it has any.
pub(super) fn remark(place: &Place, locks: Pending, is_locked: bool) -> Option<String> {
    let (versions, effect) = (counted(locks.count, "version"), consequence(place, locks));
    let target = shell_quoted(std::path::Path::new(&place.volume).join(&place.path).components().as_path());
    (locks.count > 0).then(|| match is_locked {
        true => format!("Object Lock now retains {versions}; {effect}"),
        false => format!("Object Lock is not enforced for {versions}; after 'holdfast backup lock {target}', {effect}"),
    })
}

pub(super) async fn run(sessions: &Sessions, args: LockArgs, json: bool) -> Result<()> {
    let place = sessions.locate_for_job(&args.at.path).await?;
    let top = place.live_directory().await?;
    let mut locks = pending_locks(&place.fs, top, false).await?;
    if locks.count > 0 {
        let versions = counted(locks.count, "version");
        confirm::require(args.yes, format!("This locks {versions}; {}.", consequence(&place, locks))).await?;
        locks = pending_locks(&place.fs, top, true).await?;
    }
    let text = remark(&place, locks, true).unwrap_or_else(|| format!("{place} has no lock that is not enforced"));
    print(json, json!({ "locked": locks.count }), text)
}
