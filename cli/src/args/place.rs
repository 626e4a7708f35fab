//! The path argument of the commands that work within a volume.

use crate::location::Location;

#[derive(clap::Args, Debug)]
pub(crate) struct PlaceArg {
    /// VOLUME[/PATH], or a path on a mount that starts with '/' or '.'
    #[arg(value_name = "PATH")]
    pub(crate) path: Location,
}
