//! `holdfast du --by` and `--since`: usage by group, and its growth. Both count trees as they are stored, without regard to S3 keys.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use holdfast_proto::search::Grouping;
use holdfast_proto::search::grouping::By;
use holdfast_proto::volume::Usage;
use holdfast_volume::trees::{Counter, Detail, GroupCounter, Observer, Tree};

use super::DuArgs;
use super::lines::{Label, Lines};
use crate::common::trees::Walks;

/// Remembers the directories that a walk could not read.
struct Gaps<'a> {
    walks: &'a Walks,
    paths: RefCell<BTreeSet<PathBuf>>,
}

impl Observer for Gaps<'_> {
    fn advanced(&self, count: u64) {
        self.walks.advanced(count);
    }

    fn removed(&self, _: &dyn Fn() -> PathBuf, _: bool) {}

    fn failed(&self, path: &Path, error: &io::Error) {
        self.paths.borrow_mut().insert(path.into());
        self.walks.failed(path, error);
    }
}

/// Counts the operands in one state.
enum Tally {
    Paths { counter: Counter, lines: BTreeMap<Label, Usage>, total: Usage },
    Groups(By, GroupCounter),
}

impl Tally {
    fn new(by: Option<By>, detail: Detail) -> Self {
        let Some(by) = by else {
            return Self::Paths { counter: Counter::new(detail), lines: BTreeMap::new(), total: Usage::default() };
        };
        let grouping = Grouping { by: by.into(), now_ns: holdfast_security::now_s().saturating_mul(1_000_000_000) };
        Self::Groups(by, GroupCounter::new(grouping, detail.counts_stores))
    }

    /// Returns the directories that could not be read.
    async fn count(&mut self, tree: &dyn Tree, path: &Path, walks: &Walks) -> Result<BTreeSet<PathBuf>> {
        let gaps = Gaps { walks, paths: RefCell::default() };
        match self {
            Self::Groups(_, counter) => counter.count(tree, path.as_os_str().as_encoded_bytes(), &gaps).await?,
            Self::Paths { counter, lines, total } => {
                let mut line = |path: &Path, _, usage| _ = lines.insert(Label::Path(path.into()), usage);
                total.include(counter.count(tree, path, &gaps, &mut line).await?);
            }
        }
        Ok(gaps.paths.into_inner())
    }

    /// The lines, and the total.
    fn finish(self) -> (BTreeMap<Label, Usage>, Usage) {
        match self {
            Self::Paths { lines, total, .. } => (lines, total),
            Self::Groups(by, counter) => {
                let (groups, mut total) = (counter.totals(), Usage::default());
                groups.values().for_each(|usage| total.include(*usage));
                (groups.into_iter().map(|(group, usage)| (Label::Group(by, group), usage)).collect(), total)
            }
        }
    }
}

pub(super) async fn run(args: &DuArgs, detail: Detail, walks: &Walks, lines: &mut Lines<'_>) -> Result<()> {
    ensure!(args.by.is_none() || !detail.may_overlap, "with --by, no path may lead into another");
    let (mut present, mut past) = (Tally::new(args.by, detail), Tally::new(args.by, detail));
    let mut is_comparable = true;
    let counting = walks.each(&args.admin, &args.paths, async |path, tree, place| {
        let (tree, mut past_gaps) = (tree?, BTreeSet::new());
        if let Some(name) = &args.since
            && let Some(tree) = Box::pin(walks.open_past(path, place, name)).await?
        {
            past_gaps = past.count(&*tree, path, walks).await?;
        }
        let gaps = present.count(&*tree, path, walks).await?;
        is_comparable &= args.since.is_none() || gaps == past_gaps;
        Ok(())
    });
    counting.await?;
    ensure!(is_comparable, "cannot compare: a directory can be read only in the snapshot, or only now");
    let ((mut present, total), (past, past_total)) = (present.finish(), past.finish());
    past.keys().for_each(|label| _ = present.entry(label.clone()).or_default());
    let earlier = |label: &Label| args.since.as_ref().map(|_| past.get(label).copied().unwrap_or_default());
    let figure = |label: &Label, usage| {
        i128::from(lines.number(usage)) - i128::from(earlier(label).map_or(0, |it| lines.number(it)))
    };
    let mut rows = Vec::from_iter(present.into_iter().map(|(label, usage)| (figure(&label, usage), label, usage)));
    let is_operand = |label: &Label| matches!(label, Label::Path(path) if args.paths.contains(path));
    rows.retain(|(figure, label, _)| args.since.is_none() || *figure != 0 || is_operand(label));
    if args.by != Some(By::Age) {
        rows.sort_by_key(|row| row.0);
    }
    rows.into_iter().for_each(|(_, label, usage)| lines.add(&label, usage, earlier(&label)));
    if args.total {
        lines.add(&Label::Path("total".into()), total, args.since.as_ref().map(|_| past_total));
    }
    Ok(())
}
