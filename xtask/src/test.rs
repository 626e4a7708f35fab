//! `cargo xtask test`: the stages in their order, each with its time and its budget, and one closing line.

use crate::budget::{self, Stage, StageReport};
use crate::tally::Tally;
use crate::{build, install, lint, suite};
use anyhow::Result;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Instant;

/// The part of the tests to run; all of them by default.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Formatting, clippy, cargo deny
    Lint,
    /// Unit and model tests of every crate
    Unit,
    /// Seeds of the simulation of a whole cluster
    Sim,
    /// End-to-end tests on a mounted cluster
    E2e,
    /// A minute of mixed load while parts of a cluster are killed
    Soak,
}

/// Options of `cargo xtask test`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run this part only; may be given more than once
    #[arg(long, value_enum)]
    only: Vec<Part>,
    /// Run only tests whose name contains one of these; for end-to-end tests, also the name of a room
    filters: Vec<String>,
}

/// The work of a stage.
type Body<'a> = &'a (dyn Fn() -> Result<Tally> + Sync);

/// Results of the stages so far.
struct Run {
    began: Instant,
    reports: Vec<StageReport>,
}

/// A stage that could not be carried out counts as one failure.
fn carry_out(stage: Stage, body: impl FnOnce() -> Result<Tally>) -> StageReport {
    println!("==> {}", stage.name);
    let started = Instant::now();
    let tally = body().unwrap_or_else(|error| {
        println!("{}: {error:#}", stage.name);
        Tally::FAILED
    });
    let report = StageReport { stage, tally, took: started.elapsed() };
    println!("<== {report}");
    report
}

impl Run {
    /// Runs one stage. Whether nothing of it failed.
    fn stage(&mut self, stage: Stage, body: impl FnOnce() -> Result<Tally>) -> bool {
        let report = carry_out(stage, body);
        let is_well = report.tally.failed == 0;
        self.reports.push(report);
        is_well
    }

    fn side_by_side<'a>(&mut self, stages: impl Iterator<Item = (Stage, Body<'a>)>) {
        std::thread::scope(|scope| {
            let running: Vec<_> = stages.map(|(stage, body)| scope.spawn(move || carry_out(stage, body))).collect();
            self.reports.extend(running.into_iter().map(|thread| thread.join().expect("no stage panics")));
        });
    }

    /// Prints the table and the closing line.
    fn close(self) -> ExitCode {
        let mut total = Tally::default();
        println!();
        for report in &self.reports {
            println!("{report}");
            total += report.tally;
        }
        println!("{}", budget::verdict(&self.reports, self.began.elapsed()));
        println!("\n{total}");
        if total.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Runs the stages that were asked for.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let wants = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let mut run = Run { began: Instant::now(), reports: Vec::new() };
    if !run.stage(budget::INSTALL, || install::tools_of_test().map(|()| Tally::default())) {
        return Ok(run.close());
    }
    if wants(Part::Lint) {
        run.stage(budget::LINT, lint::run);
    }
    if wants(Part::Unit) || wants(Part::Sim) || wants(Part::E2e) || wants(Part::Soak) {
        let mut programs = Vec::new();
        run.stage(budget::BUILD, || {
            let built = build::run()?;
            let tally = Tally { failed: usize::from(built.is_none()), ..Tally::default() };
            programs = built.unwrap_or_default();
            Ok(tally)
        });
        if programs.is_empty() {
            return Ok(run.close());
        }
        if wants(Part::Unit) {
            run.stage(budget::UNIT, || suite::unit(&programs, &arguments.filters));
        }
        // Filters name tests, of which the soak has none.
        let soaks = wants(Part::Soak) && (arguments.filters.is_empty() || arguments.only.contains(&Part::Soak));
        let soak_ended = if soaks { OnceLock::new() } else { OnceLock::from(()) };
        let soak = || {
            let tally = suite::soak();
            soak_ended.get_or_init(|| ());
            tally
        };
        // Rooms and the soak mostly wait. The simulation takes what they leave of the processors.
        let stages: [(bool, Stage, Body<'_>); 3] = [
            (wants(Part::E2e), budget::END_TO_END, &|| suite::end_to_end(&programs, &arguments.filters, &soak_ended)),
            (wants(Part::Sim), budget::SIMULATION, &|| suite::simulation(&programs, &arguments.filters)),
            (soaks, budget::SOAK, &soak),
        ];
        run.side_by_side(stages.into_iter().filter_map(|(is_wanted, stage, body)| is_wanted.then_some((stage, body))));
    }
    Ok(run.close())
}
