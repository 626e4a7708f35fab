//! Everything that a release offered to scripts is still there: commands, flags, mount options, configuration keys, exit codes,
//! JSON fields with their types, and metrics with their labels.
//!
//! `tests/golden/released/` has a list for each release. To make one, run this suite with `HOLDFAST_BIN` set to the released binary and
//! `HOLDFAST_TEST_RECORD` to the new file. Lists are never edited.

mod library;

use holdfast_tests::hosts::Hosts;
use holdfast_tests::{Claim, Room, Run, claims, golden, suite_folder};
use library::the_documented_library_calls_work;
use serde_json::Value;
use std::collections::BTreeSet;

const CLAIMS: &[Claim] =
    &claims![120 => the_documented_library_calls_work, 480 => every_released_interface_is_still_there];

const RECORD: &str = "HOLDFAST_TEST_RECORD";
/// JSON fields that are null or not depending on timing. Only their presence is listed.
const VOLATILE: [&str; 8] =
    ["balance", "ended_ns", "former", "held_back", "latency_us", "leader_node", "left_ms", "next"];
/// Metric labels whose values are a fixed set.
const ENUMERATED: [&str; 4] = ["grade", "kind", "layer", "role"];

type Items = BTreeSet<String>;

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn every_released_interface_is_still_there(_: &mut Room) {
    let mut items = Items::new();
    add_command(&[], &mut items);
    for scenario in ["scenario.sh", "features.sh", "services.sh"] {
        add_scenario(scenario, &mut items);
    }
    if let Some(file) = std::env::var_os(RECORD) {
        // A field with a type needs no line without one.
        let is_implied = |item: &str| {
            ["string", "number", "bool", "array", "object"]
                .iter()
                .any(|kind| items.contains(&format!("{item}: {kind}")))
        };
        std::fs::write(
            file,
            items.iter().filter(|item| !is_implied(item)).flat_map(|item| [item, "\n"]).collect::<String>(),
        )
        .unwrap();
    }
    let files = std::fs::read_dir(golden::directory().join("released")).unwrap().map(|entry| entry.unwrap().path());
    let lists: Vec<_> = files.filter(|path| path.extension().is_some_and(|extension| extension == "txt")).collect();
    assert!(!lists.is_empty());
    for list in lists {
        let released = std::fs::read_to_string(&list).unwrap();
        let missing: Vec<_> = released.lines().filter(|item| !items.contains(*item)).collect();
        assert!(missing.is_empty(), "missing of {}:\n{}", list.display(), missing.join("\n"));
    }
}

/// Adds a command, its flags and its subcommands, from its help.
fn add_command(words: &[&str], items: &mut Items) {
    // As in du(1), -h has another meaning there.
    let asking = if words == ["du"] { "--help" } else { "-h" };
    let (help, name) = (Run::holdfast().args(words).arg(asking).ok(), [&["holdfast"], words].concat().join(" "));
    items.insert(format!("command {name}"));
    // The top level has several sections of commands, such as "Monitoring commands:".
    let section = |headings: &'static [&'static str]| {
        let sections = help.split("\n\n").filter_map(|section| section.split_once('\n'));
        sections
            .filter(move |(first, _)| headings.iter().any(|end| first.ends_with(end)))
            .flat_map(|(_, rest)| rest.lines())
    };
    let mut flag = String::new();
    for line in section(&["Options:"]).map(str::trim) {
        if line.starts_with('-') {
            // An optional value leaves the flag usable without one.
            let usage = line.split("  ").next().unwrap().split("[=").next().unwrap();
            let value = if usage.contains('<') { " VALUE" } else { "" };
            for spelling in usage.split([' ', ',']).filter(|word| word.starts_with('-')) {
                flag = format!("flag {name} {spelling}");
                items.insert(format!("{flag}{value}"));
            }
        }
        if let Some((_, values)) = line.split_once("[possible values: ") {
            items.extend(values.trim_end_matches(']').split(", ").map(|value| format!("{flag}={value}")));
        }
    }
    for line in section(&["Commands:", " commands:"]).filter(|line| !line.starts_with("   ")) {
        let subcommand = line.split_whitespace().next().unwrap();
        if subcommand != "help" {
            add_command(&[words, &[subcommand]].concat(), items);
        }
    }
}

fn add_scenario(name: &str, items: &mut Items) {
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    let parts = ["common.sh", name].map(|part| std::fs::read_to_string(suite_folder!().join(part)).unwrap());
    std::fs::write(host.path("/srv/home/scenario.sh"), parts.concat()).unwrap();
    for line in host.ok("./holdfast install --prefix /usr > /dev/null; bash scenario.sh").lines() {
        match line.split_once('|') {
            Some((name, text)) if name.starts_with("json ") => {
                add_json(&format!("{name} $"), &serde_json::from_str(text).unwrap(), items);
            }
            Some((name, text)) => add_metric(name.strip_prefix("scraped ").unwrap(), text, items),
            None => drop(items.insert(line.to_owned())),
        }
    }
}

fn add_json(path: &str, value: &Value, items: &mut Items) {
    items.insert(path.to_owned());
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(elements) => {
            elements.iter().for_each(|element| add_json(&format!("{path}[]"), element, items));
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                let field = if VOLATILE.contains(&name.as_str()) { &Value::Null } else { field };
                add_json(&format!("{path}.{name}"), field, items);
            }
            "object"
        }
    };
    items.insert(format!("{path}: {kind}"));
}

fn add_metric(source: &str, line: &str, items: &mut Items) {
    if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
        items.insert(format!("metric {source} {name_and_type}"));
        return;
    }
    let (name, labels) = line.split_once(['{', ' ']).unwrap();
    items.insert(format!("metric {source} {name}"));
    for (label, value) in labels.split([',', '}']).filter_map(|pair| pair.split_once('=')) {
        let value = if ENUMERATED.contains(&label) { format!("={value}") } else { String::new() };
        items.insert(format!("metric {source} {name}{{{label}{value}}}"));
    }
}
