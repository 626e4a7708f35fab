//! `holdfast debug bundle`: collects diagnostics in one archive, without file data or secrets.

use std::fs::{DirBuilder, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use holdfast_host::config::{self, CONFIG_DEFAULT};
use serde::de::IgnoredAny;
use serde_json::json;

use super::stats::RequestsArgs;
use crate::common::admin::{AdminArgs, print};
use crate::identity;
use crate::logging::{FILE_PREFIX, SUBDIRECTORY};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  holdfast debug bundle\n  holdfast debug requests /mnt/photos")]
pub(crate) enum DebugCommand {
    /// Collect cluster status, configuration and logs in an archive, without file data or secrets
    Bundle(BundleArgs),
    /// List a mount's pending requests, oldest first
    Requests(RequestsArgs),
}

#[derive(Args, Debug)]
pub(crate) struct BundleArgs {
    /// Output file
    #[arg(value_name = "FILE.tar.gz", default_value = "holdfast-bundle.tar.gz")]
    pub(crate) output: PathBuf,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Commands whose answers go into it, by the names of their files.
const ANSWERS: [(&str, &[&str]); 7] = [
    ("status.json", &["status", "--json"]),
    ("status.txt", &["status"]),
    ("volumes.json", &["volume", "list", "--json"]),
    ("volmgrs.json", &["volmgr", "list", "--json"]),
    ("tasks.json", &["task", "list", "--json"]),
    ("scrub.json", &["scrub", "status", "--json"]),
    ("version.txt", &["--version"]),
];

/// Programs of the system whose answers go into it; a host may lack some.
const SYSTEM: [(&str, &[&str]); 6] = [
    ("journal.txt", &["journalctl", "--unit", "holdfast", "--since", "-2d", "--no-pager"]),
    ("mount-journal.txt", &["journalctl", "--identifier", "holdfast-mount", "--since", "-2d", "--no-pager"]),
    ("kernel.txt", &["uname", "-a"]),
    ("mounts.txt", &["cat", "/proc/self/mountinfo"]),
    ("disks.txt", &["df", "-h"]),
    ("processes.txt", &["ps", "-C", "holdfast", "-o", "pid,etime,rss,nlwp,args"]),
];

/// End of each log file that goes into it.
const LOG_TAIL: &str = "16M";

/// Runs the command.
pub(crate) fn run(args: &BundleArgs) -> Result<()> {
    let name = args.output.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".tar.gz"));
    let Some(name) = name else { bail!("'{}' does not end in .tar.gz", args.output.display()) };
    let parent =
        tempfile::Builder::new().prefix("holdfast-bundle-").permissions(Permissions::from_mode(0o700)).tempdir()?;
    let directory = parent.path().join(name);
    DirBuilder::new().mode(0o700).create(&directory).with_context(|| directory.display().to_string())?;
    fill(&directory, args)?;
    pack(parent.path(), name, &args.output)?;
    let text = format!("wrote diagnostics to {}; it contains no file data or secrets", args.output.display());
    print(args.admin.json, json!({ "file": args.output.to_string_lossy() }), text)
}

fn fill(directory: &Path, args: &BundleArgs) -> Result<()> {
    for (file, words) in ANSWERS {
        let mut command = Command::new("/proc/self/exe");
        command.args(words).envs(identity::named().map(|path| (identity::VARIABLE, path)));
        if let Some(volmgr) = args.admin.volmgr.as_ref().filter(|_| words.len() > 1 || words == ["status"]) {
            command.arg("--volmgr").arg(volmgr);
        }
        note(&directory.join(file), &mut command)?;
    }
    for (file, words) in SYSTEM {
        note(&directory.join(file), Command::new(words[0]).args(&words[1..]))?;
    }
    // A host without a configuration has none to show.
    if let Ok(text) = std::fs::read(CONFIG_DEFAULT) {
        std::fs::write(
            directory.join("holdfast.toml"),
            without_urls(&without_key_command(&String::from_utf8_lossy(&text))),
        )?;
    }
    let logs =
        config::logging(Some(Path::new(CONFIG_DEFAULT))).dir.into_iter().flat_map(|dir| [dir.join(SUBDIRECTORY), dir]);
    for log in logs
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten()
        .filter(|log| log.file_name().to_string_lossy().starts_with(FILE_PREFIX))
    {
        note(&directory.join(log.file_name()), Command::new("tail").args(["--bytes", LOG_TAIL]).arg(log.path()))?;
    }
    Ok(())
}

/// The URL of a webhook may contain a token.
fn without_urls(config: &str) -> String {
    cut_after(config, "://")
}

/// Webhooks also occur in command lines and in quoted syntax errors. Keeps bare addresses, and the rest of each line.
fn redact_urls(text: &str) -> String {
    let redact = |word: &str| {
        let Some((before, rest)) = word.split_once("://") else { return word.to_owned() };
        let url = rest.trim_end_matches(|it: char| it.is_whitespace() || "\"\\',:;)/".contains(it));
        format!(
            "{before}://{}{}",
            if url.parse::<SocketAddr>().is_ok() { url } else { "(removed)" },
            &rest[url.len()..]
        )
    };
    text.split_inclusive([' ', '\n', '"']).map(redact).collect()
}

/// A key command may contain a token, and may span several lines.
fn without_key_command(config: &str) -> String {
    let (mut kept, mut setting) = (String::new(), String::new());
    for line in config.split_inclusive('\n') {
        if setting.is_empty() && !line.contains("master_key_command") {
            kept += line;
            continue;
        }
        setting += line;
        if toml::from_str::<IgnoredAny>(&setting).is_ok() {
            setting.clear();
            kept += "# master_key_command (removed)\n";
        }
    }
    kept
}

/// Cuts each line that has the marker after it.
fn cut_after(text: &str, marker: &str) -> String {
    text.split_inclusive('\n')
        .flat_map(|line| line.split_once(marker).map_or([line, "", ""], |(before, _)| [before, marker, "(removed)\n"]))
        .collect()
}

/// Keeps what a program says; that it fails is worth knowing, too.
fn note(file: &Path, command: &mut Command) -> Result<()> {
    let said = match command.output() {
        Ok(ended) => [ended.stdout, ended.stderr].concat(),
        Err(error) => error.to_string().into_bytes(),
    };
    // The process list has the option, and a logged syntax error quotes the setting.
    let said = cut_after(&cut_after(&String::from_utf8_lossy(&said), "--master-key-command"), "master_key_command =");
    std::fs::write(file, redact_urls(&said)).with_context(|| file.display().to_string())
}

/// An existing file is replaced only on success, and passes on neither its permissions nor, if it is a link, its target.
fn pack(parent: &Path, name: &str, output: &Path) -> Result<()> {
    let file = tempfile::NamedTempFile::new_in(std::path::absolute(output)?.with_file_name(""));
    let file = file.with_context(|| output.display().to_string())?;
    let packed =
        Command::new("tar").arg("-cz").arg("-C").arg(parent).args(["--", name]).stdout(file.reopen()?).status();
    if !packed.context("cannot run tar")?.success() {
        bail!("cannot write {}: tar failed", output.display());
    }
    file.persist(output).map(drop).with_context(|| format!("cannot write {}", output.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_keeps_addresses_but_no_urls() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line =
            r#"--webhook a=https://h/?t=secret --json {"a":"http://127.0.0.1:1/secret","b":"http://127.0.0.1:1"}"#;
        note(file.path(), Command::new("printf").arg(line)).unwrap();
        let expected = r#"--webhook a=https://(removed) --json {"a":"http://(removed)","b":"http://127.0.0.1:1"}"#;
        assert_eq!(std::fs::read_to_string(file).unwrap(), expected);
    }

    #[test]
    fn an_archive_is_private_and_overwrites_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let (other, output) = (dir.path().join("other"), dir.path().join("b.tar.gz"));
        std::fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, &output).unwrap();
        pack(dir.path(), "other", &output).unwrap();
        assert_eq!(std::fs::read(other).unwrap(), b"kept");
        assert_eq!(output.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_key_command_is_removed_whole() {
        for value in ["'echo secret'", "\"\"\"\n[ -e a ] ||\necho secret\"\"\""] {
            let kept = without_key_command(&format!("[volmgr]\nmaster_key_command = {value}\ndir = '/v'\n"));
            assert_eq!(kept, "[volmgr]\n# master_key_command (removed)\ndir = '/v'\n");
        }
        assert_eq!(without_key_command("[volmgr]\nmaster_key_command = 'echo\nsecret\n"), "[volmgr]\n");
    }
}
