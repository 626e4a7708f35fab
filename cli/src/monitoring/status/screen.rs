//! Cluster health as text and as JSON.

use holdfast_admin::health::{Grade, Problem, Status};
use holdfast_admin::survival;
use holdfast_admin::text::show_size;
use holdfast_admin::volume::state_name;
use holdfast_proto::control::Volume;
use serde_json::{Value, json};

use super::duties;
use crate::common::admin::cell;
use crate::common::output::{listing, row};
use crate::common::{backups, lag};
use crate::maintenance::cluster::{self, levels};
use crate::maintenance::inventory::{node_json, nodes_text};
use crate::maintenance::tasks;
use crate::volumes::volume::{self, chunks};

/// Problems listed as text; a large outage may cause hundreds.
const PROBLEMS_SHOWN_MAX: usize = 12;

pub(super) fn text_of(status: &Status) -> String {
    let Status { cluster, volumes, tasks, problems, .. } = status;
    let (grade, meaning) = status.verdict();
    let mut summary = format!("{}: {meaning}\n", grade.to_uppercase());
    summary.extend(problems.iter().take(PROBLEMS_SHOWN_MAX).map(|problem| format!("- {}\n", problem.text)));
    if problems.len() > PROBLEMS_SHOWN_MAX {
        summary += &format!("- and {} more; --json lists all\n", problems.len() - PROBLEMS_SHOWN_MAX);
    }
    let sections = [
        Some(summary),
        (!cluster.nodes.is_empty()).then(|| nodes_text(&cluster.nodes)),
        (!volumes.is_empty()).then(|| volumes_text(volumes)),
        chunks::matrix_of(volumes),
        lag::text_of(status),
        status.backups().next().map(|_| backups::table(status.backups(), status.now_s())),
        (!tasks.is_empty()).then(|| tasks::table_of(tasks)),
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn volumes_text(volumes: &[Volume]) -> String {
    let row = |volume: &Volume| {
        let code = format!("{}+{}", volume.data_shards, volume.parity_shards);
        let (used, available) = (show_size(volume.used_bytes), show_size(volume.available_bytes));
        let tolerance = cell(survival::summary(volume));
        row![volume.name, state_name(volume), code, used, available, tolerance]
    };
    listing(["VOLUME", "STATE", "CODE", "USED", "AVAILABLE", "FAULT TOLERANCE"], volumes.iter().map(row))
}

pub(super) fn json_of(status: &Status) -> Value {
    let problem = |p: &Problem| json!({ "grade": p.grade.name(), "kind": p.kind, "text": p.text, "volume": p.volume, "node": p.node, "disk": p.disk, "duty": p.duty });
    json!({
        "state": status.grade().name(),
        // A cluster that is open on purpose must not alarm scripts that expect none. The field `security` has the mode.
        "problems": status.problems.iter().filter(|it| (it.kind, it.grade) != ("open_cluster", Grade::Note)).map(problem).collect::<Vec<_>>(),
        "duties": status.duties.iter().map(duties::json_of).collect::<Value>(),
        "healing": status.cluster.healing.as_ref().map(cluster::json_of),
        "nodes": status.cluster.nodes.iter().map(node_json).collect::<Vec<_>>(),
        "volumes": status.volumes.iter().map(volume::json_of).collect::<Vec<_>>(),
        "replications": status.replications().map(|(volume, it)| lag::json_of(volume, it, status.now_s())).collect::<Value>(),
        "backups": status.backups().map(|(volume, it)| backups::json_of(volume, it, status.now_s())).collect::<Value>(),
        "tasks": status.tasks.iter().map(tasks::json_of).collect::<Vec<_>>(),
        "security": status.cluster.security.as_ref().map(crate::security::report::json_of),
        "levels": status.cluster.levels.as_ref().map(levels::json_of),
        "cluster": status.cluster.cluster,
    })
}
