//! Figures, their units, and how they are shown side by side.

use serde::{Deserialize, Serialize};

use crate::table::Table;

/// Unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unit {
    /// Megabytes (10^6) per second.
    #[serde(rename = "MB/s")]
    MegabytesPerSecond,
    /// Operations per second.
    #[serde(rename = "ops/s")]
    OperationsPerSecond,
    /// Seconds; less is better.
    #[serde(rename = "s")]
    Seconds,
}

impl Unit {
    fn shown(self) -> &'static str {
        match self {
            Self::MegabytesPerSecond => "MB/s",
            Self::OperationsPerSecond => "ops/s",
            Self::Seconds => "s",
        }
    }
}

/// One measured value.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) value: f64,
    pub(crate) unit: Unit,
    /// 99th percentile of the single operations' latency, where they were timed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) p99_us: Option<f64>,
}

/// A value or why there is none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Measured(Figure),
    Failed { error: String },
}

/// Figures of one system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) system: String,
    /// How its caches were made cold.
    pub(crate) cold_by: String,
    /// In the order they were measured.
    pub(crate) figures: Vec<(String, Outcome)>,
}

impl Report {
    fn figure(&self, name: &str) -> Option<&Outcome> {
        self.figures.iter().find(|(known, _)| known == name).map(|(_, outcome)| outcome)
    }

    /// Figures that could not be measured.
    pub(crate) fn failures(&self) -> usize {
        self.figures.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed { .. })).count()
    }
}

/// The error of a run that ended with this many failed figures.
#[derive(Debug)]
pub(crate) struct FailedFigures(pub(crate) usize);

impl std::fmt::Display for FailedFigures {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} figures could not be measured", self.0)
    }
}

/// Value that so many percent of `values` lie below; none of no values.
pub(crate) fn percentile(values: &mut [f64], percent: usize) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() * percent / 100).copied()
}

/// The middle value, or the mean of both.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some(values[(values.len() - 1) / 2].midpoint(*upper))
}

/// One report a system, with the median of each figure. A figure that failed in any round has failed.
pub(crate) fn medians(reports: &[Report]) -> Vec<Report> {
    let mut firsts: Vec<Report> = Vec::new();
    for report in reports {
        if firsts.iter().all(|first| first.system != report.system) {
            firsts.push(report.clone());
        }
    }
    for Report { system, figures, .. } in &mut firsts {
        for (name, outcome) in figures {
            let rounds = reports.iter().filter(|report| report.system == *system);
            *outcome = median_outcome(rounds.filter_map(|report| report.figure(name)));
        }
    }
    firsts
}

/// Of one outcome at least.
fn median_outcome<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> Outcome {
    let mut figures = Vec::new();
    for outcome in outcomes {
        match outcome {
            Outcome::Measured(figure) => figures.push(*figure),
            Outcome::Failed { .. } => return outcome.clone(),
        }
    }
    figures.sort_by(|one, other| one.value.total_cmp(&other.value));
    Outcome::Measured(figures[figures.len() / 2])
}

/// Merit of the first system's figure as a multiple of the second's.
fn ratio(first: &Outcome, second: &Outcome) -> Option<f64> {
    let (Outcome::Measured(first), Outcome::Measured(second)) = (first, second) else { return None };
    let ratio = match first.unit {
        Unit::Seconds => second.value / first.value,
        Unit::MegabytesPerSecond | Unit::OperationsPerSecond => first.value / second.value,
    };
    ratio.is_finite().then_some(ratio)
}

fn shown(outcome: Option<&Outcome>) -> String {
    match outcome {
        None => "-".to_owned(),
        Some(Outcome::Failed { .. }) => "failed".to_owned(),
        Some(Outcome::Measured(Figure { value, .. })) => match value.round() {
            whole if whole >= 1000.0 => format!("{:.0},{:03.0}", (whole / 1000.0).floor(), whole % 1000.0),
            whole if whole >= 50.0 => format!("{whole:.0}"),
            _ if *value < 1.0 => format!("{value:.3}"),
            _ => format!("{value:.2}"),
        },
    }
}

/// Another system's value, followed by the first system's speed relative to it.
fn compared(first: Option<&Outcome>, other: Option<&Outcome>) -> String {
    match first.zip(other).and_then(|(first, other)| ratio(first, other)) {
        None => shown(other),
        Some(ratio) if ratio >= 2.0 => format!("{} ({ratio:.1}×)", shown(other)),
        Some(ratio) => format!("{} ({ratio:.2}×)", shown(other)),
    }
}

/// The heading of another build's column. Reports with equal headings would count as rounds of one system.
pub(crate) fn baseline_heading(binary: &std::path::Path) -> String {
    binary.file_name().filter(|name| *name != "holdfast").map_or("Baseline".into(), |name| name.display().to_string())
}

fn heading(system: &str) -> &str {
    match system {
        "holdfast" => "Holdfast",
        "asyncdirs" => "With `asyncdirs`",
        "gluster" => "GlusterFS",
        "moose" => "MooseFS",
        "seaweed" => "SeaweedFS",
        "ceiling" => "FUSE ceiling",
        "floor" => "Floor",
        "local" => "Local",
        label => label,
    }
}

/// Adds a row for each figure, labeled by `title`, with a column for each system.
pub(crate) fn tabulate(reports: &[Report], title: fn(&str) -> &str, table: &mut Table) {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in reports.iter().flat_map(|report| &report.figures) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    table.row(["Workload", "Unit"].into_iter().chain(reports.iter().map(|report| heading(&report.system))));
    for name in names {
        let outcomes: Vec<_> = reports.iter().map(|report| report.figure(name)).collect();
        let unit = outcomes.iter().find_map(|outcome| match outcome {
            Some(Outcome::Measured(figure)) => Some(figure.unit.shown()),
            Some(Outcome::Failed { .. }) | None => None,
        });
        let first = [title(name).to_owned(), unit.unwrap_or("-").to_owned(), shown(outcomes[0])];
        table.row(first.into_iter().chain(outcomes[1..].iter().map(|other| compared(outcomes[0], *other))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(system: &str, figures: &[(&str, Outcome)]) -> Report {
        let figures = figures.iter().map(|(name, outcome)| ((*name).to_owned(), outcome.clone())).collect();
        Report { system: system.to_owned(), cold_by: String::new(), figures }
    }

    fn measured(value: f64, unit: Unit) -> Outcome {
        Outcome::Measured(Figure { value, unit, p99_us: None })
    }

    #[test]
    fn a_table_has_every_figure_of_every_system_and_more_is_better() {
        let failed = Outcome::Failed { error: "no".to_owned() };
        let ours = report(
            "ours",
            &[("write", measured(3004.6, Unit::MegabytesPerSecond)), ("untar", measured(2.0, Unit::Seconds))],
        );
        let theirs = report(
            "theirs",
            &[
                ("write", measured(100.0, Unit::MegabytesPerSecond)),
                ("untar", measured(23.0, Unit::Seconds)),
                ("stat", failed),
            ],
        );
        let mut table = Table::default();
        tabulate(&[ours, theirs], |name| name, &mut table);
        assert_eq!(
            table.lines(),
            [
                "| Workload | Unit | ours | theirs |",
                "|---|---|---|---|",
                "| write | MB/s | 3,005 | 100 (30.0×) |",
                "| untar | s | 2.00 | 23.00 (11.5×) |",
                "| stat | - | - | failed |",
            ]
        );
    }

    #[test]
    fn rounds_give_their_median_and_hide_no_failure() {
        let (took, failed) = (|value| measured(value, Unit::Seconds), Outcome::Failed { error: "no".to_owned() });
        let rounds = [
            report("ours", &[("a", took(9.0)), ("b", took(1.0))]),
            report("theirs", &[("a", took(7.0))]),
            report("ours", &[("a", took(1.0)), ("b", failed.clone())]),
            report("ours", &[("a", took(2.0)), ("b", took(1.0))]),
        ];
        let figures: Vec<_> = medians(&rounds).into_iter().flat_map(|report| report.figures).map(|it| it.1).collect();
        assert_eq!(figures, [took(2.0), failed, took(7.0)]);
    }

    #[test]
    fn a_report_survives_json() {
        let outcomes =
            [("a", measured(1.5, Unit::OperationsPerSecond)), ("b", Outcome::Failed { error: "no".to_owned() })];
        let before = report("x", &outcomes);
        let after: Report = serde_json::from_str(&serde_json::to_string(&before).unwrap()).unwrap();
        assert_eq!(after.figures, before.figures);
    }
}
