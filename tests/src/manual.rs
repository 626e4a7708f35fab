//! Commands that documents show, as scripts.

use std::path::Path;

/// A document, by its path from the repository's root. It is read at run time, so that editing it needs no rebuild.
///
/// # Panics
/// If it cannot be read.
#[must_use]
pub fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// The operator's manual.
#[must_use]
pub fn operations() -> String {
    read("docs/OPERATIONS.md")
}

/// The section under a heading, as `## Volumes`, up to the next heading of the second level.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn section<'a>(document: &'a str, heading: &str) -> &'a str {
    let (_, text) = document.split_once(&format!("\n{heading}\n")).expect("there is such a section");
    text.split("\n## ").next().unwrap_or_default()
}

/// Fenced blocks: the words behind the first fence, and the lines.
pub fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// All commands for one machine, in their order. As a person would, it waits until a program in the background has said that it is ready, and looks
/// at a screen again until it is well.
///
/// # Panics
/// If a command stands in a block that no test runs.
#[must_use]
pub fn script(text: &str) -> String {
    let mut script = String::new();
    for (kind, line) in blocks(text).flat_map(|(kind, lines)| lines.lines().map(move |line| (kind, line))) {
        let said = format!("said-{}", script.len());
        script += &match (kind, line.split_once(" &"), line.strip_prefix("$ ")) {
            ("sh", Some((command, rest)), _) if !command.contains('>') => {
                format!("{command} > {said} &{rest}\nuntil [ -s {said} ]; do kill -0 $!; sleep 0.2; done\n")
            }
            // See `health::wait_until_well`.
            ("sh" | "console", _, command) if command.unwrap_or(line) == "holdfast status" => {
                "until holdfast status || holdfast status | grep 'far slower'; do sleep 1; done\n".to_owned()
            }
            ("sh", ..) => format!("{line}\n"),
            ("console", _, Some(command)) => {
                let without_comment = command.split_once(" # ").map_or(command, |(command, _)| command);
                format!("until {without_comment}; do sleep 1; done\n")
            }
            _ if kind.starts_with("sh hosts=") || !line.trim_start_matches("$ ").starts_with("holdfast ") => continue,
            _ => panic!("no test runs this: {line}"),
        };
    }
    script
}
