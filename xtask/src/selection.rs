//! The options with which `cargo xtask test` selects what it runs.

/// Parts and tests of a run. `P` lists the parts.
#[derive(clap::Args)]
pub(crate) struct Selection<P: clap::ValueEnum + Send + Sync + 'static> {
    /// Run only this part; may be repeated
    #[arg(long, value_enum)]
    only: Vec<P>,
    /// End-to-end suites that run at once [default: 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) jobs: Option<u16>,
    /// Run only the tests whose names contain one of these words, or the end-to-end suites of these names
    pub(crate) filters: Vec<String>,
}

impl<P: clap::ValueEnum + Send + Sync + PartialEq> Selection<P> {
    pub(crate) fn wants(&self, part: P) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}
