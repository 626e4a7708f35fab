//! `holdfast up`: the messages and JSON of a cluster on this machine.

use std::io::Write as _;

use anyhow::{Result, anyhow};
use holdfast_client_fuse::{MountError, SessionEnd};
use holdfast_host::config::UpArgs;
use holdfast_host::roles::is_open;
use holdfast_host::up::{Absent, Event, Gateway, Gateways, Observer, Plan, Ready, RoleInfo};
use serde_json::{Value, json};

use crate::common::keys::{environment_of, json_of, json_with_secret};
use crate::common::location::BadArgument;

pub(crate) async fn run(args: UpArgs) -> Result<()> {
    if let Some(address) = args.exposed_console() {
        let reason =
            anyhow!("not a loopback address; for other hosts, run 'holdfast console' with TLS, or add --insecure");
        return Err(reason.context(BadArgument(address.to_string().into())));
    }
    let teller = Teller { json: args.json };
    Box::pin(holdfast_host::up::run(args, &teller)).await.map_err(|error| match error.downcast_ref() {
        Some(MountError::NoFuse | MountError::FuseDevice(_) | MountError::NotPermitted | MountError::NoFusermount) => {
            anyhow!("{error:#}; to run the cluster without a mount, use --no-mount instead of --mount")
        }
        _ => error,
    })
}

/// Reports: what came up on standard output, as a block for people or a line of JSON; what happens then on standard
/// error, in sentences, and with `--json` on standard output as well.
struct Teller {
    json: bool,
}

impl Teller {
    fn line(&self, value: &Value) {
        if self.json {
            let _ = writeln!(std::io::stdout(), "{value}");
        }
    }
}

impl Observer for Teller {
    fn say(&self, sentence: &str) {
        // A terminal that went away is no reason to stop.
        let _ = writeln!(std::io::stderr(), "{sentence}");
    }

    fn ready(&self, plan: &Plan, ready: &Ready, gateways: &Gateways) {
        let mount = plan.mount.as_ref().map(|point| point.path());
        self.line(&json!({
            "ready": true,
            "volmgr": ready.volmgr,
            "volume": ready.volume.name,
            "mount": mount,
            "credential": plan.admin_credential(),
            "s3": gateways.s3.as_ref().map(s3_json),
            "console": gateways.console.as_ref().map(|(json, _)| json),
            "pid": std::process::id(),
            "processes": ready.roles.iter().map(RoleInfo::json).collect::<Vec<_>>(),
            "absent": ready.absent.iter().map(absent_json).collect::<Vec<_>>(),
            "cluster": ready.cluster.to_string(),
        }));
        if !self.json {
            let _ = writeln!(std::io::stdout(), "{}", ready_text(plan, ready));
            let console = gateways.console.iter().map(|(_, text)| format!("\n{text}"));
            gateways.s3.iter().map(s3_text).chain(console).for_each(|text| _ = writeln!(std::io::stdout(), "{text}"));
        }
        if !plan.nodes_ip.is_loopback() && is_open(&plan.layout.volmgr(0)) {
            self.say(&format!(
                "warning: anyone who can reach {} can read and modify all data; use a trusted network only, or see 'holdfast security --help'",
                plan.nodes_ip
            ));
        } else if plan.nodes_ip.is_loopback() && !plan.args.listen.ip().is_loopback() {
            self.say("warning: other hosts can reach the volume manager but cannot mount, because the nodes listen on 127.0.0.1; see --remote-clients");
        }
        if let Some(address) = plan.args.exposed_s3() {
            self.say(&format!("warning: S3 at {address} uses plain HTTP; for HTTPS, see 'holdfast s3 serve --help'"));
        }
        for Absent { role, reason } in &ready.absent {
            self.say(&format!(
                "{} is offline and will start once it has recovered: {reason}",
                role.kind.title(role.index)
            ));
        }
    }

    fn event(&self, Event { name, role, detail: sentence }: &Event) {
        let mut line = role.json();
        line["event"] = (*name).into();
        line["detail"] = sentence.clone().into();
        self.line(&line);
        self.say(&format!("{} (pid {}) {sentence}", role.kind.title(role.index), role.pid));
    }

    fn unmounted(&self, plan: &Plan, ready: &Ready, end: &SessionEnd) {
        let place = plan.mount.as_ref().map(|point| point.path().display().to_string()).unwrap_or_default();
        let what = match end {
            SessionEnd::Unmounted => format!("{place} was unmounted externally"),
            SessionEnd::Aborted => format!("the mount at {place} was aborted externally"),
            SessionEnd::Failed(reason) => format!("the mount at {place} failed: {reason}"),
        };
        self.line(&json!({ "event": "unmounted", "mount": place, "detail": what }));
        self.say(&format!(
            "{what}; the cluster is still running. To mount again, run: holdfast mount {}/{} {place}",
            ready.volmgr, plan.volume
        ));
    }
}

fn absent_json(absent: &Absent) -> Value {
    let Absent { role, reason } = absent;
    json!({ "role": role.kind.name(), "index": role.index, "directory": role.directory, "detail": reason })
}

fn ready_text(plan: &Plan, ready: &Ready) -> String {
    let addresses = |kind: &str| {
        let of_kind = ready.roles.iter().filter(|role| role.kind.name() == kind);
        of_kind.map(|role| role.address.clone()).collect::<Vec<_>>().join(" ")
    };
    let volume = &ready.volume;
    let made = if ready.created { "created" } else { "existing" };
    let mut text = format!(
        "ready\n  cluster         {}\n  data            {}\n  volume manager  {}\n  metanodes       {}\n  datanodes       {}\n  volume          {} ({made}), code {}+{}\n",
        ready.cluster,
        plan.layout.dir().display(),
        ready.volmgr,
        addresses("metanode"),
        addresses("datanode"),
        volume.name,
        volume.data_shards,
        volume.parity_shards,
    );
    text.extend(plan.admin_credential().map(|file| format!("  credential      {}\n", file.display())));
    let Some(point) = &plan.mount else {
        text.push_str(&format!(
            "\nTry:\n  holdfast mount {}/{} DIR\n  holdfast volume list --volmgr {0}\n\nPress Ctrl-C to stop.",
            ready.volmgr, volume.name
        ));
        return text;
    };
    let place = point.path().display();
    text.push_str(&format!(
        "  mounted at      {place}\n\nTry:\n  cp -a /usr/include {place}/ && diff -r /usr/include {place}/include\n  df -h {place}\n  holdfast volume show {} --volmgr {}\n\nPress Ctrl-C to unmount and stop. The data is kept for the next 'holdfast up'.",
        volume.name, ready.volmgr
    ));
    text
}

fn s3_json(s3: &Gateway) -> Value {
    let mut value = if s3.is_chosen { json_of(&s3.key) } else { json_with_secret(&s3.key) };
    value["endpoint"] = s3.url.as_str().into();
    value
}

fn s3_text(s3: &Gateway) -> String {
    if s3.is_chosen {
        return format!("\nThe S3 gateway is at {}, with the access key ID {}.", s3.url, s3.key.id);
    }
    format!(
        "\nThe S3 gateway is at {0}. Try:\n  export {1}\n  aws --endpoint-url {0} s3 ls",
        s3.url,
        environment_of(&s3.key)
    )
}
