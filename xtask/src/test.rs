//! `cargo xtask test`: the stages in their order, each with its time and its budget, and one closing line.

use crate::budget::{self, Stage, StageReport};
use crate::build::TestProgram;
use crate::tally::Tally;
use crate::{build, install, lint, suite};
use anyhow::Result;
use std::process::ExitCode;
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

impl Arguments {
    fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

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

    /// Rooms and the soak mostly wait. The simulation takes what they leave of the processors.
    fn cluster_stages(&mut self, arguments: &Arguments, programs: &[TestProgram]) {
        let filters = &arguments.filters;
        // Filters name tests, of which the soak has none.
        let soaks = arguments.wants(Part::Soak) && (filters.is_empty() || arguments.only.contains(&Part::Soak));
        let (mut rooms, mut seeds, mut soaked) = (None, None, None);
        let mut soak = || soaked = soaks.then(|| carry_out(budget::SOAK, suite::soak));
        std::thread::scope(|scope| {
            if arguments.wants(Part::Sim) {
                scope.spawn(|| seeds = Some(carry_out(budget::SIMULATION, || suite::simulation(programs, filters))));
            }
            if arguments.wants(Part::E2e) {
                rooms = Some(carry_out(budget::END_TO_END, || suite::end_to_end(programs, filters, soak)));
            } else {
                soak();
            }
        });
        self.reports.extend([rooms, seeds, soaked].into_iter().flatten());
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
    let mut run = Run { began: Instant::now(), reports: Vec::new() };
    if !run.stage(budget::INSTALL, || install::tools_of_test().map(|()| Tally::default())) {
        return Ok(run.close());
    }
    if arguments.wants(Part::Lint) {
        run.stage(budget::LINT, lint::run);
    }
    if [Part::Unit, Part::Sim, Part::E2e, Part::Soak].into_iter().any(|part| arguments.wants(part)) {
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
        if arguments.wants(Part::Unit) {
            run.stage(budget::UNIT, || suite::unit(&programs, &arguments.filters));
        }
        run.cluster_stages(arguments, &programs);
    }
    Ok(run.close())
}
