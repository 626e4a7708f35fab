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
    /// Microseconds of CPU time for each request; less is better.
    #[serde(rename = "us")]
    Microseconds,
}

impl Unit {
    fn shown(self) -> &'static str {
        match self {
            Self::MegabytesPerSecond => "MB/s",
            Self::OperationsPerSecond => "ops/s",
            Self::Seconds => "s",
            Self::Microseconds => "µs",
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
    /// The whole machine's CPU time for each request, where that was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu_us: Option<f64>,
}

impl Figure {
    pub(crate) fn new(value: f64, unit: Unit) -> Self {
        Self { value, unit, p99_us: None, cpu_us: None }
    }
}

/// Ends the name of the figure that shows another's CPU time.
pub(crate) const CPU_SUFFIX: &str = "+cpu";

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
    /// The measured round-trip time between its client and servers, if a delay was added.
    pub(crate) round_trip_ms: Option<f64>,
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
        Unit::Seconds | Unit::Microseconds => second.value / first.value,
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

fn shown_ratio(ratio: f64) -> String {
    if ratio >= 2.0 { format!("{ratio:.1}×") } else { format!("{ratio:.2}×") }
}

/// Another system's value, followed by the first system's speed relative to it.
fn compared(first: Option<&Outcome>, other: Option<&Outcome>) -> String {
    match first.zip(other).and_then(|(first, other)| ratio(first, other)) {
        None => shown(other),
        Some(ratio) => format!("{} ({})", shown(other), shown_ratio(ratio)),
    }
}

/// A system's speed relative to the fastest peer that has this figure.
fn compared_with_best(name: &str, own: &Report, peers: &[&Report]) -> String {
    let ratios = peers.iter().filter_map(|peer| ratio(own.figure(name)?, peer.figure(name)?));
    ratios.min_by(f64::total_cmp).map_or("-".to_owned(), shown_ratio)
}

/// The heading of another build's column. Reports with equal headings would count as rounds of one system.
pub(crate) fn baseline_heading(binary: &std::path::Path) -> String {
    binary.file_name().filter(|name| *name != "holdfast").map_or("Baseline".into(), |name| name.display().to_string())
}

fn heading(system: &str) -> &str {
    match system {
        "holdfast" => "Holdfast",
        "asyncdirs" => "With `asyncdirs`",
        "secure" => "With TLS",
        "ceph" => "CephFS",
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
/// If more than two systems ran, further columns compare Holdfast with the best of the `peers`.
pub(crate) fn tabulate(reports: &[Report], peers: &[&str], title: fn(&str) -> &str, table: &mut Table) {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in reports.iter().flat_map(|report| &report.figures) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let peers = Vec::from_iter(reports.iter().filter(|report| peers.contains(&report.system.as_str())));
    let has_ratios = reports.len() > 2 && !peers.is_empty();
    let is_rated = |report: &&Report| has_ratios && ["holdfast", "asyncdirs"].contains(&report.system.as_str());
    let rated = Vec::from_iter(reports.iter().filter(is_rated));
    let headings = ["Workload", "Unit"].into_iter().chain(reports.iter().map(|report| heading(&report.system)));
    let ratio_headings = rated.iter().map(|report| format!("{} / best peer", heading(&report.system)));
    table.row(headings.map(str::to_owned).chain(ratio_headings));
    for name in names {
        let outcomes: Vec<_> = reports.iter().map(|report| report.figure(name)).collect();
        let unit = outcomes.iter().find_map(|outcome| match outcome {
            Some(Outcome::Measured(figure)) => Some(figure.unit.shown()),
            Some(Outcome::Failed { .. }) | None => None,
        });
        let label = if name.ends_with(CPU_SUFFIX) { "... its CPU time" } else { title(name) };
        let first = [label.to_owned(), unit.unwrap_or("-").to_owned(), shown(outcomes[0])];
        let others = outcomes[1..].iter().map(|other| compared(outcomes[0], *other));
        let ratios = rated.iter().map(|own| compared_with_best(name, own, &peers));
        table.row(first.into_iter().chain(others).chain(ratios));
    }
    if reports.iter().any(|report| report.round_trip_ms.is_some()) {
        let times = reports.iter().map(|report| report.round_trip_ms.map_or("-".to_owned(), |ms| format!("{ms:.2}")));
        let labels = ["Round-trip time, idle", "ms"].map(str::to_owned);
        table.row(labels.into_iter().chain(times).chain(rated.iter().map(|_| "-".to_owned())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(system: &str, figures: &[(&str, Outcome)]) -> Report {
        let figures = figures.iter().map(|(name, outcome)| ((*name).to_owned(), outcome.clone())).collect();
        Report { system: system.to_owned(), cold_by: String::new(), round_trip_ms: None, figures }
    }

    fn measured(value: f64, unit: Unit) -> Outcome {
        Outcome::Measured(Figure::new(value, unit))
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
        tabulate(&[ours, theirs], &["theirs"], |name| name, &mut table);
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
    fn the_best_peer_is_chosen_for_each_figure_among_the_peers_that_have_it() {
        let (rate, took) = (|value| measured(value, Unit::OperationsPerSecond), |value| measured(value, Unit::Seconds));
        let failed = || Outcome::Failed { error: "no".to_owned() };
        let system = |name, [a, b, c]: [Outcome; 3]| report(name, &[("a", a), ("b", b), ("c", c)]);
        let reports = [
            Report { round_trip_ms: Some(1.04), ..system("holdfast", [rate(10.0), took(4.0), rate(1.0)]) },
            system("asyncdirs", [rate(60.0), took(1.0), failed()]),
            system("ceph", [rate(20.0), took(8.0), failed()]),
            system("moose", [rate(5.0), took(2.0), rate(1.0)]),
            system("local", [rate(900.0), took(0.1), rate(900.0)]),
        ];
        let mut table = Table::default();
        tabulate(&reports, &["ceph", "moose"], |name| name, &mut table);
        let ends = ["| Holdfast / best peer | With `asyncdirs` / best peer |", "|---|", "| 0.50× | 3.0× |"];
        let ends =
            [&ends[..], &["| 0.50× | 2.0× |", "| 1.00× | - |", "| ms | 1.04 | - | - | - | - | - | - |"]].concat();
        assert_eq!(table.lines().len(), ends.len());
        for (line, end) in table.lines().into_iter().zip(ends) {
            assert!(line.ends_with(end), "{line}");
        }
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
