//! The commands in the manual, for the tests that run them. Pages and scripts are read at run time, so editing them needs no rebuild.
//!
//! A section is named like a link, as `docs/start/deploy.md#three-hosts`, and ends at the next heading. Its commands are in fenced blocks:
//!
//! | fence | run by |
//! |---|---|
//! | `sh`, and the `$` lines of `console` | a [script](script) of the suite `drill`, on one machine |
//! | `sh hosts=1,2` | [`Hosts::follow`](crate::hosts::Hosts::follow), on these hosts |
//!
//! A word in capitals, such as `NODE`, is a placeholder. The test supplies it as a shell variable.

use std::path::{Path, PathBuf};

const SCRIPTS: &str = "tests/e2e/suites/operation/drill";
const PRELUDE: &str = "tests/e2e/suites/prelude.sh";

/// Installs the Debian package on host 1.
pub const INSTALL_PACKAGE: &str = "docs/start/install.md#debian-package";
/// Installs the binary on every host, and the service on all but host 4.
pub const INSTALL_BINARY: &str = "docs/start/install.md#install-without-a-package";
/// Starts a cluster on hosts 1 to 3, and mounts `photos` on host 4.
pub const THREE_HOSTS: &str = "docs/start/deploy.md#step-by-step";
/// The same with `holdfast setup`, which needs `systemctl`.
pub const SETUP: &str = "docs/start/deploy.md#three-hosts";
/// Restarts hosts 1 to 3 in turn, with `systemctl`.
pub const RESTART_HOST: &str = "docs/operate/maintenance.md#restart-a-host";
/// Replaces host 3 with host 5.
pub const REPLACE_HOST: &str = "docs/operate/maintenance.md#replace-a-host";
/// Recovers `photos` from the metanode `NODE`.
pub const LOST_QUORUM: &str = "docs/protect/recovery.md#lost-metadata-quorum";
/// Labels `NODE`, and creates `photos` over three zones.
pub const THREE_ZONES: &str = "docs/protect/zones.md#create-a-volume";

/// Backs up the cluster state on host 1.
pub const VOLMGR_BACKUP: &str = "docs/protect/volmgr-recovery.md#take-a-backup";
/// Restores that backup on host 1.
pub const VOLMGR_RESTORE: &str = "docs/protect/volmgr-recovery.md#restore-a-backup";
/// Continues from the volume manager of host 1.
pub const VOLMGR_SURVIVOR: &str = "docs/protect/volmgr-recovery.md#recover-from-a-survivor";
/// Then adds new volume managers on hosts 2 and 3.
pub const VOLMGR_NEW_MEMBERS: &str = "docs/protect/volmgr-recovery.md#add-new-members";
/// Adopts the volume `ID1`, and discards `ID2`.
pub const ADOPT_VOLUME: &str = "docs/protect/volmgr-recovery.md#adopt-a-volume";

/// The sections that tests follow on several hosts.
const PROCEDURES: [&str; 13] = [
    VOLMGR_BACKUP,
    VOLMGR_RESTORE,
    VOLMGR_SURVIVOR,
    VOLMGR_NEW_MEMBERS,
    ADOPT_VOLUME,
    INSTALL_PACKAGE,
    INSTALL_BINARY,
    THREE_HOSTS,
    SETUP,
    RESTART_HOST,
    REPLACE_HOST,
    LOST_QUORUM,
    THREE_ZONES,
];

/// Generated from `--help`; its blocks are synopses.
const COMMAND_REFERENCE: &str = "docs/reference/commands.md";

/// A fenced block of a page.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    section: String,
    /// The words after the opening fence.
    kind: String,
    lines: Vec<String>,
}

impl Block {
    /// The hosts on which it is typed; none if it is for one machine.
    ///
    /// # Panics
    /// If its fence has something else than numbers after `hosts=`.
    pub fn hosts(&self) -> impl Iterator<Item = usize> {
        let numbers = self.kind.strip_prefix("sh hosts=").into_iter().flat_map(|list| list.split(','));
        numbers.map(|number| number.parse().expect("the number of a host"))
    }

    /// Its commands, with shell variables for placeholders. Those of a `console` block are retried until they succeed.
    pub fn commands(&self) -> impl Iterator<Item = String> {
        self.lines.iter().filter_map(|line| match self.kind.split(' ').next() {
            Some("sh") => Some(with_variables(line)),
            Some("console") => line.strip_prefix("$ ").map(|line| format!("retry {}", with_variables(line))),
            _ => None,
        })
    }

    /// The lines that call `holdfast`, whatever the kind of the block.
    fn holdfast_lines(&self) -> impl Iterator<Item = &String> {
        self.lines.iter().filter(|line| {
            let line = line.trim_start_matches(['$', ' ']).trim_start_matches("runuser -u holdfast -- ");
            line.split_once(' ').is_some_and(|(program, _)| Path::new(program).ends_with("holdfast"))
        })
    }
}

fn with_variables(line: &str) -> String {
    let is_placeholder = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_uppercase())
            && word.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit())
    };
    let words = line.split(' ').map(|word| match word.split_once('=') {
        Some((variable, value)) if is_placeholder(value) => format!("{variable}=${value}"),
        _ if is_placeholder(word) => format!("${word}"),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

fn path_of(name: &str) -> PathBuf {
    crate::paths::repository().join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path_of(name)).unwrap_or_else(|error| panic!("cannot read {name}: {error}"))
}

/// The anchor of a heading, as GitHub makes it.
fn anchor_of(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.replace(|c: char| !c.is_alphanumeric() && c != '-', "")
}

fn blocks_of_page(page: &str) -> Vec<Block> {
    let (text, mut section, mut blocks) = (read(page), String::new(), Vec::new());
    let mut lines = text.lines().map(str::trim_start);
    while let Some(line) = lines.next() {
        if let Some(kind) = line.strip_prefix("```") {
            let lines = lines.by_ref().take_while(|line| *line != "```").map(str::to_owned).collect();
            blocks.push(Block { section: section.clone(), kind: kind.to_owned(), lines });
        } else if line.starts_with('#') {
            section = format!("{page}#{}", anchor_of(line));
        }
    }
    blocks
}

/// The blocks of a section that have commands.
///
/// # Panics
/// If there are none.
#[must_use]
pub fn blocks(section: &str) -> Vec<Block> {
    let mut blocks = blocks_of_page(section.split('#').next().unwrap_or_default());
    blocks.retain(|block| block.section == section && block.commands().next().is_some());
    assert!(!blocks.is_empty(), "{section} has no commands");
    blocks
}

/// The blocks that a script's line `follow SECTION [N]` names: all of the section, or the Nth.
fn followed_by(line: &str) -> Option<Vec<Block>> {
    let mut words = line.trim_start().strip_prefix("follow ")?.split_whitespace();
    let mut blocks = blocks(words.next()?);
    if let Some(number) = words.next() {
        blocks = vec![blocks.remove(number.parse::<usize>().expect("the number of a block") - 1)];
    }
    Some(blocks)
}

fn read_script(name: &str) -> String {
    read(&format!("{SCRIPTS}/{name}.sh"))
}

/// A script of the suite `drill` after the common prelude, with the manual's commands in place of its `follow` lines.
///
/// # Panics
/// If it names a block that does not exist.
#[must_use]
pub fn script(name: &str) -> String {
    let expand = |line: &str| match followed_by(line) {
        Some(blocks) => blocks.iter().flat_map(Block::commands).collect(),
        None => vec![line.to_owned()],
    };
    let text = read(PRELUDE) + &read_script(name);
    text.lines().flat_map(expand).collect::<Vec<_>>().join("\n")
}

/// The `holdfast` commands in the README and the manual that neither these scripts nor a test with several hosts runs.
///
/// # Panics
/// If a page cannot be read.
#[must_use]
pub fn untested_commands(scripts: &[&str]) -> Vec<String> {
    let scripts: String = scripts.iter().copied().map(read_script).collect();
    let on_hosts = PROCEDURES.into_iter().flat_map(blocks).filter(|block| block.hosts().next().is_some());
    let tested: Vec<Block> = scripts.lines().filter_map(followed_by).flatten().chain(on_hosts).collect();

    let files = crate::tree::files_below(&path_of("docs"));
    let names = files.iter().map(|file| file.strip_prefix(path_of("docs")).expect("it was found there"));
    let names = names.filter(|name| !name.starts_with("internals"));
    let pages = names.map(|name| format!("docs/{}", name.display())).chain(["README.md".to_owned()]);
    let pages = pages.filter(|page| Path::new(page).extension() == Some("md".as_ref()) && page != COMMAND_REFERENCE);
    let untested = pages.flat_map(|page| blocks_of_page(&page)).filter(|block| !tested.contains(block));
    let named = |block: Block| block.holdfast_lines().map(|line| format!("{}: {line}", block.section)).collect();
    untested.flat_map::<Vec<_>, _>(named).collect()
}
