//! Parsing, the help, and the generated command reference.

use std::fmt::Write as _;

use super::*;
use crate::volumes::volume::args::VolumeCommand;

fn parse(line: &str) -> Cli {
    let words = line.split_whitespace().map(Into::into).collect();
    Cli::try_parse_from(words_by_name(words)).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn the_names_of_roles_act_as_them() {
    assert!(matches!(parse("/usr/bin/volmgr volume list").command, Command::Volmgr(VolmgrCommand::Volume(_))));
    assert!(matches!(parse("datanode serve --dir d --disk x").command, Command::Datanode(_)));
    let mounted = parse("/sbin/mount.fuse.holdfast h:1/v /mnt -n -o rw,noauto -s");
    let Command::Mount(mount) = mounted.command else { panic!("no mount") };
    assert_eq!((mount.source.as_str(), &mount.options[..]), ("h:1/v", &["rw".to_owned(), "noauto".to_owned()][..]));
    assert!(matches!(parse("holdfast volume create v --code 8+4 --json").command, Command::Volume(_)));
}

#[test]
fn the_arguments_of_mount_fuse_are_a_mount() {
    for (line, source) in [
        ("holdfast h:1/v /mnt -o rw,dev,suid", "holdfast#h:1/v"),
        ("holdfast volume/v /mnt -o rw,dev,suid", "holdfast#volume/v"),
        ("holdfast no-slash /mnt -o rw,dev,suid", "holdfast#no-slash"),
    ] {
        let Command::Mount(mount) = parse(line).command else { panic!("no mount") };
        assert_eq!((mount.source.as_str(), mount.options.len()), (source, 1));
    }
    for (passed, asked) in
        [("rw,suid,dev,suid", "rw,suid"), ("nosuid,dev,dev", "nosuid,dev"), ("nodev,nosuid,suid", "nodev,nosuid,suid")]
    {
        assert_eq!(options_before_mount_fuse(passed), asked);
    }
    for line in ["holdfast mount h/v -o rw", "holdfast --credential a/b -o rw", "holdfast h/v /mnt"] {
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        assert_eq!(words_by_name(words.clone()), words);
    }
}

#[test]
fn a_metanode_is_recovered_by_its_directory() {
    assert!(Cli::try_parse_from(["holdfast", "metanode", "recover"]).is_err());
    let Command::Metanode(MetanodeCommand::Recover(args)) = parse("metanode recover --dir d --json").command else {
        panic!("no recovery")
    };
    assert!(args.json && args.volmgr.is_none());
}

#[test]
fn up_wants_a_mount_point_or_to_be_told_that_there_is_none() {
    assert!(Cli::try_parse_from(["holdfast", "up"]).is_err());
    assert!(Cli::try_parse_from(["holdfast", "up", "--no-mount"]).is_ok());
    assert!(Cli::try_parse_from(["holdfast", "up", "--no-mount", "--mount", "/m"]).is_err());
}

#[test]
fn synonyms_mean_the_same() {
    for (line, one, other) in [
        ("volume set v --quota @ --trash @ --change-feed @ --asyncdirs @ --compression @ --zones @", "off", "none"),
        ("cluster set --balance @ --scrub-period @", "off", "none"),
        ("quota set v --size @ --inodes @", "off", "none"),
        ("storage set v --compression @", "off", "none"),
        ("dedupe schedule v --@", "off", "remove"),
        ("snapshot schedule v daily --@", "off", "remove"),
        ("dedupe schedule v --@", "off", "none"),
        ("snapshot schedule v daily --@", "off", "none"),
        ("trash empty v --before 2026-03-01@", "", "T00:00:00Z"),
        ("audit --since 2026-03-01@", "T12:30", "T12:30:00Z"),
    ] {
        let meaning = |word| format!("{:?}", parse(&format!("holdfast {}", line.replace('@', word))));
        assert_eq!(meaning(one), meaning(other));
    }
    for command in tree(&built()) {
        let name = |word| command.find_subcommand(word).map(clap::Command::get_name);
        assert_eq!(name("delete"), name("remove"), "{}", command.get_name());
    }
}

#[test]
fn lists_need_no_argument_and_all_commands_print_json() {
    for command in tree(&built()).into_iter().filter(|it| !it.has_subcommands()) {
        let name = command.get_bin_name().unwrap();
        if name.ends_with(" list") {
            parse(name);
        }
        let is_silent = name == "holdfast umount";
        assert!(is_silent || command.get_arguments().any(|it| it.get_long() == Some("json")), "{name}");
    }
}

#[test]
fn a_new_volume_takes_every_setting() {
    let root = built();
    let flags = |name| {
        root.find_subcommand("volume")
            .unwrap()
            .find_subcommand(name)
            .unwrap()
            .get_arguments()
            .filter_map(clap::Arg::get_long)
    };
    assert_eq!(Vec::from_iter(flags("set").filter(|flag| flags("create").all(|it| it != *flag))), ["rename", "yes"]);
    for (words, is_on) in [
        ("--asyncdirs v", true),
        ("--asyncdirs on v", true),
        ("v --asyncdirs off", false),
        ("--asyncdirs=on v", true),
        ("v --asyncdirs=off", false),
        ("v", false),
    ] {
        let command = parse(&format!("holdfast volume create {words} --trash 1d --mode append-only")).command;
        let Command::Volume(Administer { command: VolumeCommand::Create(args), .. }) = command else {
            panic!("{words}")
        };
        assert_eq!(args.name_and_asyncdirs().unwrap(), ("v", is_on));
    }
}

/// Set this variable to rewrite the command reference instead of comparing it.
const UPDATE: &str = "HOLDFAST_UPDATE_DOCS";

const REGENERATE: &str = "HOLDFAST_UPDATE_DOCS=1 cargo test -p holdfast --bin holdfast command_reference";

fn built() -> clap::Command {
    let mut command = overview::grouped(Cli::command());
    command.build();
    command
}

/// A command and all visible commands below it, in the order of the help.
fn tree(command: &clap::Command) -> Vec<&clap::Command> {
    let below = command.get_subcommands().filter(|command| !command.is_hide_set());
    std::iter::once(command).chain(below.flat_map(tree)).collect()
}

#[test]
fn every_visible_command_is_in_exactly_one_group() {
    let command = Cli::command();
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    let mut visible: Vec<_> = visible.map(clap::Command::get_name).collect();
    let mut grouped: Vec<_> = overview::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
    let help = built().render_help().to_string();
    assert!(visible.iter().all(|name| help.contains(&format!("\n  {name} "))), "{help}");
}

#[test]
fn every_command_and_argument_has_help() {
    for command in tree(&built()) {
        assert!(command.get_about().is_some(), "{}", command.get_name());
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{} {argument}", command.get_name());
        }
    }
}

#[test]
fn every_example_in_the_help_parses() {
    let root = built();
    let help: String =
        tree(&root).iter().filter_map(|command| command.get_after_help()).map(|text| format!("{text}\n")).collect();
    let examples: Vec<_> = help.lines().filter(|line| line.starts_with("  holdfast ")).collect();
    assert!(!examples.is_empty());
    for example in examples {
        parse(example.split(['#', '|', '>']).next().unwrap());
    }
}

/// The help of a command as a section of the reference.
fn section(command: &clap::Command) -> String {
    let name = command.get_bin_name().unwrap_or("holdfast");
    let heading = "#".repeat(name.split(' ').count().max(2));
    match name {
        "holdfast volmgr volume" => format!("\n{heading} {name}\n\nThe same as [holdfast volume](#holdfast-volume).\n"),
        _ if name.starts_with("holdfast volmgr volume ") => String::new(),
        _ => {
            let help = command.clone().render_help().to_string();
            let help: Vec<_> = help.trim_end().lines().map(str::trim_end).collect();
            format!("\n{heading} {name}\n\n```text\n{}\n```\n", help.join("\n"))
        }
    }
}

fn reference() -> String {
    let root = built();
    let mut text = format!(
        "# Command reference\n\n<!-- Generated from cli/src. To update it, run: {REGENERATE} -->\n\n\
         This page is the `--help` of every command. `holdfast install` installs the same text as man pages.\n\n\
         | Task | Commands |\n|---|---|\n"
    );
    for (task, names) in overview::GROUPS {
        let links: Vec<_> = names.iter().map(|name| format!("[{name}](#holdfast-{name})")).collect();
        writeln!(text, "| {task} | {} |", links.join(", ")).unwrap();
    }
    let commands =
        overview::GROUPS.iter().flat_map(|(_, names)| *names).map(|name| root.find_subcommand(name).unwrap());
    text + &section(&root) + &commands.flat_map(tree).map(section).collect::<String>()
}

#[test]
fn the_command_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    if std::env::var_os(UPDATE).is_some() {
        std::fs::write(&path, reference()).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == reference();
    assert!(is_current, "docs/reference/commands.md is out of date; run: {REGENERATE}");
}

/// Reads the sources, because no cluster has all problems at once. Words in capitals are for the user to fill in.
#[test]
fn every_remedy_of_status_is_a_complete_command() {
    let top = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let duties = "datanode/src/scrubbing.rs gateways/s3/src/housekeeping.rs host/src/dedupe/scheduler.rs \
        host/src/gateways/nbd.rs host/src/replication/sender.rs lib/node/src/file_scrub.rs lib/node/src/security.rs \
        lib/node/src/witness.rs metanode/src/core/duties.rs metanode/src/core/schedules.rs \
        volmgr/src/server/backups.rs volmgr/src/server/issuing.rs";
    let health = std::fs::read_dir(top.join("services/admin/src/health")).unwrap().map(|it| it.unwrap().path());
    let (mut count, mut faults) = (0, Vec::new());
    for file in
        health.chain(duties.split(' ').map(|it| top.join(it))).filter(|it| it.is_file() && !it.ends_with("tests.rs"))
    {
        let source = std::fs::read_to_string(file).unwrap();
        for rest in source.split("#[cfg(test)]").next().unwrap().split("'holdfast ").skip(1) {
            let mut words = Vec::from_iter(rest.split_once('\'').unwrap().0.split(' '));
            for word in
                words.iter_mut().filter(|it| it.contains('{') || ["NODE", "NEW", "SIZE", "DURATION"].contains(it))
            {
                *word = if *word == "{role}" { "metanode" } else { "1" };
            }
            words.insert(0, "holdfast");
            count += 1;
            if let Err(error) = Cli::command().try_get_matches_from(&words)
                && !matches!(
                    error.kind(),
                    clap::error::ErrorKind::DisplayHelp | clap::error::ErrorKind::ValueValidation
                )
            {
                faults.push(words.join(" "));
            }
        }
    }
    assert!(count > 80 && faults.is_empty(), "of {count}: {faults:#?}");
}
