//! The bodies of Slack's incoming webhooks, and of Alertmanager's `POST /api/v2/alerts`. Pure.

use holdfast_admin::health::{Grade, Problem};
use holdfast_security::show_time;
use serde_json::{Value, json};

use super::ledger::News;

/// Problems of each part of a chat message.
const LINES_MAX: usize = 10;

pub(super) fn for_slack(cluster: &str, News { firing, resolved }: &News) -> Value {
    let verdict = match firing.first().map_or(Grade::Note, |it| it.grade) {
        Grade::Note => "HEALTHY",
        Grade::Degraded => "DEGRADED",
        Grade::AtRisk => "AT RISK",
        Grade::Unavailable => "UNAVAILABLE",
    };
    let mut lines = vec![format!("Holdfast cluster {cluster} is {verdict}")];
    for (prefix, problems) in [("", firing), ("resolved: ", resolved)] {
        lines.extend(problems.iter().take(LINES_MAX).map(|it| format!("- {prefix}{}", it.text)));
        let omitted_count = problems.len().saturating_sub(LINES_MAX);
        lines.extend((omitted_count > 0).then(|| format!("- {prefix}{omitted_count} more; see 'holdfast status'")));
    }
    // Users name directories, and Slack takes `<!channel>` for a command.
    let text = lines.join("\n").replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    json!({ "text": text, "mrkdwn": false })
}

pub(super) fn for_alertmanager(cluster: &str, News { firing, resolved }: &News, now_s: i64) -> Value {
    let alert = |it: &Problem| {
        let severity = if it.grade >= Grade::AtRisk { "critical" } else { "warning" };
        let mut labels = json!({
            "alertname": "HoldfastProblem", "cluster": cluster, "kind": it.kind, "grade": it.grade.name(), "severity": severity,
        });
        let (node, disk) = (it.node.map(|id| id.to_string()), it.disk.map(|id| id.to_string()));
        for (name, value) in [("volume", &it.volume), ("node", &node), ("disk", &disk), ("duty", &it.duty)] {
            value.iter().for_each(|value| labels[name] = value.as_str().into());
        }
        json!({ "labels": labels, "annotations": { "summary": it.text } })
    };
    let ended = resolved.iter().map(alert).map(|mut it| {
        it["endsAt"] = show_time(now_s).into();
        it
    });
    firing.iter().map(alert).chain(ended).collect()
}
