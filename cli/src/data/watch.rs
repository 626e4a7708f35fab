//! `holdfast watch`: polls a volume's change feed.

use std::io::{ErrorKind, Write as _};

use anyhow::Result;
use holdfast_proto::volume::{Change, ChangeKind};
use holdfast_volume::as_path;
use holdfast_volume::feed::{Cursor, Line, POLL_INTERVAL, Reader};

use crate::common::admin::AdminArgs;
use crate::common::location::PlaceArg;
use crate::common::output::{show_actor, show_time_ns};
use crate::common::place::{Interrupted, Place, with_sessions};

const WATCH_HELP: &str = "\
Prints one line for each change at or below PATH: create, write, attributes, rename or delete, and who made it.
Every line has a cursor to resume from. A 'position' line only advances the cursor. A 'gap' line
means that changes were missed, so PATH must be scanned again.

Examples:
  holdfast volume set demo --change-feed on
  holdfast watch /mnt/demo/inbox
  holdfast watch demo --json --cursor 1-1-4711 --once";

#[derive(clap::Args, Debug)]
#[command(after_help = WATCH_HELP)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    pub(crate) at: PlaceArg,
    /// Resume after this cursor [default: the latest change]
    #[arg(long)]
    pub(crate) cursor: Option<Cursor>,
    /// Exit after the changes that have happened so far
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

/// After this many changes elsewhere the position is printed, so that the reader's cursor stays among the events that the table keeps.
const UNPRINTED_MAX: u64 = 1024;

pub(crate) async fn run(WatchArgs { at, cursor, once, admin }: WatchArgs) -> Result<()> {
    let watching = with_sessions(admin.volmgr, async |sessions| {
        let place = sessions.locate(&at.path).await?;
        // A reader that resumes must learn that its path was deleted.
        if cursor.is_none() {
            place.existing()?;
        }
        let mut reader = Reader::open(&place.fs, &place.volume).await?;
        let (latest, mut watch) =
            (reader.cursor, Watch { place: &place, json: admin.json, printed: 0, output: String::new() });
        let first = reader.resume(cursor.unwrap_or(latest));
        watch.print(reader.cursor, &first);
        watch.follow(reader, if once { latest.sequence } else { u64::MAX }).await
    });
    let is_unread = |error: &std::io::Error| error.kind() == ErrorKind::BrokenPipe;
    match watching.await {
        Err(error) if (error.is::<Interrupted>() && !once) || error.downcast_ref().is_some_and(is_unread) => Ok(()),
        outcome => outcome,
    }
}

struct Watch<'a> {
    place: &'a Place,
    json: bool,
    /// The sequence number of the last line.
    printed: u64,
    output: String,
}

impl Watch<'_> {
    async fn follow(&mut self, mut reader: Reader<'_>, end: u64) -> Result<()> {
        self.flush().await?;
        while reader.cursor.sequence < end {
            let before = reader.cursor;
            reader.read().await?.iter().for_each(|(cursor, line)| self.print(*cursor, line));
            if reader.cursor.sequence - self.printed > if reader.cursor.sequence < end { UNPRINTED_MAX } else { 0 } {
                self.print(reader.cursor, &Line::Position);
            }
            if reader.cursor == before { tokio::time::sleep(POLL_INTERVAL).await } else { self.flush().await? }
        }
        Ok(())
    }

    /// `None` for a change elsewhere.
    fn describe(&self, change: &Change) -> Option<String> {
        let (watched, path) = (&self.place.path, as_path(&change.path));
        let old_path = (change.kind() == ChangeKind::Rename).then(|| as_path(&change.old_path));
        // Renaming a directory above it replaces everything that is watched.
        old_path
            .iter()
            .chain([&path])
            .find(|it| it.starts_with(watched) || (old_path.is_some() && watched.starts_with(it)))?;
        let from = old_path.map(|it| format!("{} -> ", self.place.show(it))).unwrap_or_default();
        Some(from + &self.place.show(path) + if change.is_directory { "/" } else { "" })
    }

    fn print(&mut self, cursor: Cursor, line: &Line) {
        let text = match line {
            Line::Position => String::new(),
            Line::Gap { text, .. } => text.clone(),
            Line::Change { time_ns, change, actor } => {
                let Some(paths) = self.describe(change) else { return };
                let by = actor.as_deref().map(|it| format!("  by {}", show_actor(it))).unwrap_or_default();
                format!("{}  {paths}{by}", show_time_ns(*time_ns))
            }
        };
        self.output += &match (self.json, text.as_str()) {
            (true, _) => format!("{}\n", line.json(cursor)),
            (false, "") => format!("{cursor}  {}\n", line.event()),
            (false, _) => format!("{cursor}  {:10}  {text}\n", line.event()),
        };
        self.printed = cursor.sequence;
    }

    /// A full pipe must not keep signals from being handled.
    async fn flush(&mut self) -> Result<()> {
        let output = std::mem::take(&mut self.output);
        Ok(tokio::task::spawn_blocking(move || std::io::stdout().write_all(output.as_bytes())).await??)
    }
}
