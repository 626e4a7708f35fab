//! Arguments of `holdfast watch`.

use super::{AdminArgs, PlaceArg};

const WATCH_HELP: &str = "\
Prints one line for each change at or below PATH: create, write, attributes, rename or delete.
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

/// The last event that was seen. A restored or recreated volume uses its sequence numbers again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) volume: u64,
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}-{}-{}", self.volume, self.incarnation, self.sequence)
    }
}

impl std::str::FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split('-').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(volume), Ok(incarnation), Ok(sequence)] => Ok(Self { volume, incarnation, sequence }),
            _ => Err("expected a cursor that 'holdfast watch' has printed"),
        }
    }
}
