//! Groups the commands in `holdfast --help` by task. clap has headings for options, but not for subcommands.

use std::fmt::Write as _;

/// Every visible command is in exactly one group.
pub(super) const GROUPS: [(&str, &[&str]); 10] = [
    ("Local cluster", &["up", "destroy"]),
    ("Volume and mount", &["volume", "mount", "umount", "upgrade-mount", "sync", "warmup", "client", "lock"]),
    (
        "Data management",
        &[
            "snapshot",
            "clone",
            "backup",
            "replication",
            "dedupe",
            "du",
            "find",
            "rm",
            "trash",
            "quota",
            "class",
            "storage",
            "store",
            "watch",
        ],
    ),
    ("Gateway", &["s3", "blob", "nbd", "image", "csi"]),
    ("Deployment", &["plan", "install", "setup", "format", "serve", "pod"]),
    ("Security", &["security", "credential", "iam", "login", "logout", "key", "audit", "audit-trail"]),
    ("Monitoring", &["status", "top", "ping", "console", "stats", "profile", "bench", "info", "blockgroup", "debug"]),
    ("Maintenance", &["cluster", "host", "node", "disk", "task"]),
    ("Data integrity", &["fsck", "scrub", "pause-healing", "resume-healing"]),
    ("Server role", &["volmgr", "metanode", "datanode"]),
];

/// Replaces the flat list of commands in the help with [`GROUPS`].
pub(super) fn grouped(root: clap::Command) -> clap::Command {
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        let _ = writeln!(template, "\n{task} commands:");
        for name in names {
            let about = root.find_subcommand(name).and_then(clap::Command::get_about).cloned().unwrap_or_default();
            let _ = writeln!(template, "  {name:width$}  {about}");
        }
    }
    root.help_template(template + "\nOptions:\n{options}{after-help}")
}
