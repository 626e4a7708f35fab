//! `holdfast top`: the heaviest users of the cluster, as their clients report them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use futures::StreamExt as _;
use holdfast_admin::text::counted;
use holdfast_admin::top::{Origin, Row, grouped, rows_of};
use holdfast_admin::volume::is_served;
use holdfast_admin::{Admin, Table};
use holdfast_proto::activity::{Counts, Source};
use holdfast_proto::control::{Volume, VolumeState};
use holdfast_volume::as_path;
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, cell};
use crate::common::lists::suggest_volume;
use crate::common::location::{Access, Location, VOLUME_OR_ALL};
use crate::common::output::{row, show_path, show_size, table, with_path};
use crate::common::owners::user_name;
use crate::stdio;

const TOP_HELP: &str = "\
Every two seconds, it shows the last second of all mounts and gateways. Operations are reads, writes,
flushes, changes, and the lookups and opens that a client's cache cannot answer. Latency includes
the wait for rate limits. A directory includes those below it that have no row of their own.

Examples:
  holdfast top
  holdfast top --by user --sort write
  holdfast top photos --by host,program --count 1 --json";

const INTERVAL: Duration = Duration::from_secs(2);
const TABLES_AT_ONCE: usize = 32;
/// Moves the cursor home, and erases the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Column {
    Volume,
    Client,
    Host,
    User,
    Program,
    Directory,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// Operations and bytes together
    Load,
    Ops,
    Read,
    Write,
    Latency,
}

#[derive(Args, Debug)]
#[command(after_help = TOP_HELP)]
pub(crate) struct TopArgs {
    #[arg(help = VOLUME_OR_ALL)]
    volume: Option<Location>,
    /// Add up the rows that agree in these columns [default: all]
    #[arg(long, value_name = "COLUMN,...", value_delimiter = ',')]
    by: Vec<Column>,
    /// The order of the rows
    #[arg(long, value_name = "ORDER", default_value = "load")]
    sort: Order,
    /// Most rows of a report
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    rows: usize,
    /// Exit after this many reports [default: run until interrupted]
    #[arg(long, value_name = "COUNT")]
    count: Option<u64>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Default)]
struct Report {
    rows: Vec<Row>,
    /// The volumes that have not answered, each with its error.
    silent: BTreeMap<String, anyhow::Error>,
}

/// A sleeping volume has no clients, and is not woken.
async fn ask(admin: &Admin, only: Option<&str>) -> Result<Report> {
    let mut volumes = match only {
        Some(name) => vec![admin.volume(name).await?],
        None => admin.volumes().await.map_err(suggest_volume)?,
    };
    volumes.retain(|it| it.state() == VolumeState::Active && !it.asleep);
    let (Some(first), mut report) = (volumes.first(), Report::default()) else { return Ok(Report::default()) };
    let first = Table::of(admin, first)?;
    let loads_of = async |volume: &Volume| {
        ensure!(is_served(volume), "it has no leader");
        Ok(tokio::time::timeout(INTERVAL, Box::pin(first.sibling(volume).loads())).await??)
    };
    let mut answers =
        futures::stream::iter(&volumes).map(async |it| (it, loads_of(it).await)).buffer_unordered(TABLES_AT_ONCE);
    while let Some((Volume { name, .. }, answer)) = answers.next().await {
        match answer {
            Ok(loads) => report.rows.extend(rows_of(name, &loads)),
            Err(error) if matches!(error.downcast_ref(), Some(holdfast_admin::Error::Denied(_))) => return Err(error),
            Err(error) => _ = report.silent.insert(name.clone(), error),
        }
    }
    Ok(report)
}

struct Printer {
    columns: Vec<Column>,
    /// A lookup may ask a directory service.
    user_names: BTreeMap<u32, String>,
}

impl Printer {
    /// A directory or a client means nothing without its volume.
    fn new(by: &[Column]) -> Self {
        let needs_volume = by.iter().any(|it| matches!(it, Column::Client | Column::Directory));
        let is_shown = |it: &&Column| by.is_empty() || by.contains(it) || (**it == Column::Volume && needs_volume);
        Self {
            columns: Column::value_variants().iter().filter(is_shown).copied().collect(),
            user_names: BTreeMap::new(),
        }
    }

    fn generalized(&self, Origin { volume, client, source, directory }: Origin) -> Origin {
        fn kept<T: Default>(is_shown: bool, value: T) -> T {
            if is_shown { value } else { T::default() }
        }
        let has = |column| self.columns.contains(&column);
        let (uid, principal) = kept(has(Column::User), (source.uid, source.principal));
        let (host, program) = (kept(has(Column::Host), source.host), kept(has(Column::Program), source.program));
        Origin {
            volume: kept(has(Column::Volume), volume),
            client: kept(has(Column::Client), client),
            source: Source { host, uid, principal, program },
            directory: kept(has(Column::Directory), directory),
        }
    }

    fn text_of(&mut self, column: Column, Origin { volume, client, source, directory }: &Origin) -> Option<String> {
        let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        match (column, source.uid) {
            (Column::Volume, _) => known(volume),
            (Column::Client, _) => client.map(|it| it.to_string()),
            (Column::Host, _) => known(&source.host),
            (Column::User, Some(uid)) => Some(self.user_names.entry(uid).or_insert_with(|| user_name(uid)).clone()),
            (Column::User, None) => known(&source.principal).map(|it| format!("s3:{it}")),
            (Column::Program, _) => known(&source.program),
            (Column::Directory, _) => directory.as_deref().map(|it| String::from_utf8_lossy(it).into_owned()),
        }
    }

    fn table(&mut self, rows: &[Row], total: Counts) -> String {
        let figures = |it: Counts| {
            let latency = format!("{:.2} ms", it.latency_us() as f64 / 1000.0);
            row![it.operations_count, show_size(it.read_bytes), show_size(it.written_bytes), latency]
        };
        let titles = self.columns.iter().map(|it| format!("{it:?}").to_uppercase());
        let mut lines = vec![row!["OPS/S", "READ/S", "WRITTEN/S", "LATENCY"].into_iter().chain(titles).collect()];
        for (origin, counts) in rows {
            let cells = self
                .columns
                .clone()
                .into_iter()
                .map(|it| cell(self.text_of(it, origin).map(|it| show_path(it.as_ref()))));
            lines.push(figures(*counts).into_iter().chain(cells).collect());
        }
        lines.push([figures(total), row!["total"]].concat());
        table(&lines)
    }

    fn json(&mut self, (origin, counts): &Row) -> Value {
        let mut value = json_of(*counts);
        for column in self.columns.clone() {
            match (column, &origin.directory) {
                (Column::Client, _) => value["client"] = origin.client.into(),
                (Column::Directory, Some(path)) => value = with_path(value, "directory", as_path(path)),
                _ => value[format!("{column:?}").to_lowercase()] = self.text_of(column, origin).into(),
            }
        }
        if self.columns.contains(&Column::User) {
            value["uid"] = origin.source.uid.into();
        }
        value
    }
}

fn json_of(counts: Counts) -> Value {
    json!({
        "operations_per_s": counts.operations_count,
        "read_bytes_per_s": counts.read_bytes,
        "write_bytes_per_s": counts.written_bytes,
        "latency_us": counts.latency_us(),
    })
}

fn output_of(Report { rows, silent }: Report, printer: &mut Printer, args: &TopArgs) -> String {
    let total = rows.iter().map(|(_, counts)| *counts).fold(Counts::default(), Counts::and);
    let mut rows = grouped(rows, |origin| printer.generalized(origin));
    rows.sort_by_key(|(_, it)| {
        Reverse(match args.sort {
            Order::Load => it.weight(),
            Order::Ops => it.operations_count,
            Order::Read => it.read_bytes,
            Order::Write => it.written_bytes,
            Order::Latency => it.latency_us(),
        })
    });
    rows.truncate(args.rows);
    if args.admin.json {
        let rows = Value::from_iter(rows.iter().map(|it| printer.json(it)));
        return format!(
            "{}\n",
            json!({ "rows": rows, "total": json_of(total), "silent_volumes": Vec::from_iter(silent.keys()) })
        );
    }
    let warning = silent.first_key_value().map(|(name, error)| {
        format!("{} did not answer, such as '{name}': {error:#}\n", counted(silent.len() as u64, "volume"))
    });
    printer.table(&rows, total) + &warning.unwrap_or_default()
}

pub(crate) async fn run(args: TopArgs) -> Result<()> {
    let (admin, only) = match &args.volume {
        Some(at) => at.connect(&args.admin, Access::Inspect).await.map(|(admin, name)| (admin, Some(name)))?,
        None => (args.admin.connect().await?, None),
    };
    let redraws = std::io::stdout().is_terminal() && args.count.is_none() && !args.admin.json;
    let mut printer = Printer::new(&args.by);
    // It makes the clients count.
    ask(&admin, only.as_deref()).await?;
    for number in 0..args.count.unwrap_or(u64::MAX) {
        tokio::time::sleep(INTERVAL).await;
        let output = output_of(ask(&admin, only.as_deref()).await?, &mut printer, &args);
        let start = if redraws {
            CLEAR
        } else if number > 0 && !args.admin.json {
            "\n"
        } else {
            ""
        };
        if !stdio::write(format!("{start}{output}"))? {
            break;
        }
    }
    Ok(())
}
