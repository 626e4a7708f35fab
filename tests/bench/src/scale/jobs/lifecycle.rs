//! Kills a gateway during a lifecycle run, and counts the objects that its successor visits again.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::command::Process;
use crate::host::{tail, wait_for};
use crate::interrupt;
use crate::s3::client::{Connection, Endpoint};
use crate::scale::report::{Context, Method, Row};
use crate::systems::holdfast::Holdfast;

const TIMEOUT: Duration = Duration::from_secs(600);
/// Nothing is due, so a run that started over would visit every object.
const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>object-</Prefix></Filter>\
                     <Expiration><Days>9999</Days></Expiration></Rule></LifecycleConfiguration>";
const VISITS: &str = r#"holdfast_operation_duration_seconds_count{layer="s3",operation="lifecycle"} "#;

struct Gateway {
    process: Process,
    address: String,
    metrics: String,
    log: PathBuf,
}

impl Gateway {
    fn start(holdfast: &Holdfast, day: &str) -> Result<Self> {
        let ports = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
        let (address, metrics) = (ports[0].local_addr()?.to_string(), ports[1].local_addr()?.to_string());
        drop(ports);
        let (mut command, log) = (holdfast.command(), holdfast.work().join(format!("gateway-{day}")));
        command.args(["s3", "serve", "--listen", &address, "--metrics", &metrics, "--volmgr", holdfast.volmgr()]);
        command.arg("--open-metrics");
        command.env("HOLDFAST_S3_DAY", day).env_remove("HOLDFAST_LOG").env_remove("HOLDFAST_LOG_DIR");
        let process = Process(command.stdout(Stdio::null()).stderr(File::create(&log)?).spawn()?);
        Ok(Self { process, address, metrics, log })
    }

    fn await_state(&mut self, what: &str, holds: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        let waited = wait_for(what, TIMEOUT, || {
            interrupt::check()?;
            ensure!(self.process.0.try_wait()?.is_none(), "the gateway has ended");
            holds(self)
        });
        waited.with_context(|| tail(&self.log))
    }

    fn await_log(&mut self, text: &str) -> Result<()> {
        self.await_state(text, |it| Ok(fs::read_to_string(&it.log)?.contains(text)))
    }

    fn visits_count(&self) -> Result<u64> {
        let mut stream = TcpStream::connect(&self.metrics)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let page = io::read_to_string(stream)?;
        Ok(page.lines().find_map(|line| line.strip_prefix(VISITS)).context("no count of visits")?.parse()?)
    }
}

pub(super) fn measure(context: &Context, holdfast: &Holdfast) -> Result<Row> {
    let (count, done_count) = context.size::<(u64, u64)>((1_800, 256), (10_000, 20 * 256));
    (0..count).try_for_each(|number| File::create(holdfast.mount().join(format!("object-{number}"))).map(drop))?;
    File::open(holdfast.mount())?.sync_all()?;
    let created = holdfast.ask(&["s3", "key", "create", "jobs", "--buckets", "demo"])?;

    // With so short a day, a slice has 256 objects.
    let mut first = Gateway::start(holdfast, "1s")?;
    first.await_state("listening", |it| Ok(TcpStream::connect(&it.address).is_ok()))?;
    let endpoint = Endpoint::of_key(first.address.clone(), &created)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { Connection::open(&endpoint).await?.with_bucket("demo").put_lifecycle(RULES).await })?;
    first.await_log(&format!("has visited {done_count} versions"))?;
    let before = first.visits_count()?;
    drop(first);

    // For this one, a claim lasts five seconds, and the next run is five minutes away.
    let mut second = Gateway::start(holdfast, "2h")?;
    second.await_log(&format!("is complete after {count} versions"))?;
    let after = second.visits_count()?;
    Ok(Row::new(
        format!("A lifecycle run over {count} objects, killed after {before}"),
        "repeats at most one slice",
        format!("{} visited twice", (before + after).saturating_sub(count)),
        Method::Measured,
        after <= count - done_count,
    ))
}
