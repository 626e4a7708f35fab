//! The cost of S3 sessions and of an audit trail. Each figure is the median ratio of pairs of short runs on one cluster.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use serde_json::json;

use super::client::{Connection, Endpoint};
use super::servers::start_gateway;
use super::{SMALL_CONNECTIONS, rate};
use crate::command::{self, Process, utf8};
use crate::figures::median;
use crate::host::{self, wait_for};
use crate::snapshots::timed;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::System as _;

const PAIRS: usize = 21;
const OBJECTS: u32 = 1000;
const GETS: u32 = 20_000;
const FILES: u32 = 2000;
const CONTENT: &[u8] = &[7; 4096];
const TRAIL_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(binary: &Path, directory: &Path, table: &mut Table) -> Result<()> {
    let _awake = host::keep_cores_awake();
    let mut cluster = Holdfast::start(binary, directory, &["--separate-processes".to_owned()])?;
    table.row(["Workload", "Rate with it / without", "Target"]);
    table.row(row("GET, 4 KiB: a session", &gets(&cluster)?, "0.95"));
    for (title, option) in [("Create, 4 KiB: an audit trail", "rw"), ("The same with `asyncdirs`", "asyncdirs")] {
        table.row(row(title, &creates(&mut cluster, option)?, "0.9"));
    }
    cluster.stop()
}

/// Rates without and with the feature. Each side is first in every other pair.
fn pairs(mut measure: impl FnMut(usize, usize) -> Result<f64>) -> Result<Vec<[f64; 2]>> {
    let mut pairs = vec![[0.0; 2]; PAIRS];
    for (number, pair) in pairs.iter_mut().enumerate() {
        for side in [number % 2, 1 - number % 2] {
            pair[side] = measure(number, side)?;
        }
    }
    Ok(pairs)
}

fn row(title: &str, pairs: &[[f64; 2]], target: &str) -> [String; 3] {
    let ratio = median(pairs.iter().map(|it| it[1] / it[0]).collect()).unwrap_or_default();
    [title.to_owned(), format!("{ratio:.2}"), target.to_owned()]
}

fn assume_role(key: &Endpoint) -> Result<Endpoint> {
    let (user, url) = (format!("{}:{}", key.key, key.secret), format!("http://{}/", key.address));
    let form = "Action=AssumeRole&RoleArn=arn:aws:iam:::role/reader";
    let signature = "aws:amz:us-east-1:sts";
    let reply =
        command::run("curl", &["-sS", "--noproxy", "*", "--aws-sigv4", signature, "-u", &user, "-d", form, &url])?;
    let element = |name: &str| {
        let text = reply.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
        text.map(str::to_owned).with_context(|| format!("no session: {reply}"))
    };
    let (secret, token) = (element("SecretAccessKey")?, Some(element("SessionToken")?));
    Ok(Endpoint { address: key.address.clone(), key: element("AccessKeyId")?, secret, token })
}

fn gets(cluster: &Holdfast) -> Result<Vec<[f64; 2]>> {
    let (_gateway, key) = start_gateway(cluster, "bench", &[])?;
    let (policy, statement) = (
        cluster.work().join("policy.json"),
        json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bench/*"}),
    );
    std::fs::write(&policy, json!({"Version": "2012-10-17", "Statement": [statement]}).to_string())?;
    cluster.ask(&["iam", "set", "policy", "reader", utf8(&policy)?])?;
    cluster.ask(&["iam", "set", "role", "reader", "--policy", "reader", "--key", "bench"])?;
    let object = |index: u32| ((index % OBJECTS).to_string(), Bytes::from_static(CONTENT));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Connection::prepare(&key, object(0)))?;
    runtime.block_on(rate(&key, SMALL_CONNECTIONS, OBJECTS, async |to, index| to.put(object(index)).await))?;
    let (session, get) = (assume_role(&key)?, async |to: &mut Connection, index| to.verify(object(index)).await);
    pairs(|_, side| runtime.block_on(rate([&key, &session][side], SMALL_CONNECTIONS, GETS, &get)).map(|[rate, _]| rate))
}

/// A run ends when its files are durable. The sender's work during a run competes for the same cores and disk.
fn creates(cluster: &mut Holdfast, option: &str) -> Result<Vec<[f64; 2]>> {
    let (volumes, trail) = (["plain", "audited"].map(|it| format!("{it}-{option}")), cluster.work().join(option));
    volumes.iter().try_for_each(|volume| cluster.ask(&["volume", "create", volume]).map(drop))?;
    cluster.ask(&["volume", "set", &volumes[1], "--change-feed", "on"])?;
    let mut sender = cluster.command();
    sender.args(["audit-trail", &volumes[1], "--to", utf8(&trail)?, "--volmgr", cluster.volmgr()]);
    let _sender = Process(sender.stdout(Stdio::null()).spawn()?);
    let pairs = pairs(|number, side| {
        cluster.switch_to(&volumes[side], &[format!("-o{option}")])?;
        let directory = cluster.mount().join(number.to_string());
        std::fs::create_dir(&directory)?;
        let seconds = timed(|| {
            (0..FILES).try_for_each(|index| std::fs::write(directory.join(index.to_string()), CONTENT))?;
            cluster.flush()
        })?;
        let last = format!("\"/{number}/{}\"", FILES - 1);
        wait_for("sending the trail", TRAIL_TIMEOUT, || {
            Ok(side == 0 || std::fs::read_to_string(&trail)?.contains(&last))
        })?;
        Ok(f64::from(FILES) / seconds)
    })?;
    ensure!(!std::fs::read_to_string(&trail)?.contains("\"gap\""), "the trail has a gap");
    Ok(pairs)
}
