//! Checks `docs/internals/invariants.md` against the code: each principle and invariant has one entry, which names files that cite it.

use crate::source::Source;
use std::collections::{BTreeMap, BTreeSet};

/// Their page.
pub(crate) const PAGE: &str = "docs/internals/invariants.md";
/// Highest number of the principles and of the invariants.
const COUNTS: [(char, usize); 2] = [('D', 13), ('R', 32)];

/// A row of the principles or an item of the invariants: its numbers, and its lines.
struct Entry<'a> {
    heads: Vec<String>,
    lines: Vec<&'a str>,
}

/// Every rule and decision of the page.
pub(crate) fn known(page: &str) -> BTreeSet<String> {
    entries(page).into_iter().flat_map(|entry| entry.heads).collect()
}

/// Words of a text that are R or D and a number.
pub(crate) fn citations(text: &str) -> impl Iterator<Item = String> + '_ {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| is_citation(word)).map(str::to_owned)
}

/// Rules that do not stand on the page once, that nothing is said to keep, and that a file does not cite which is said to
/// keep them. `paths_of` finds what a text names, and `others` are files beside the sources.
pub(crate) fn wrongs_of(
    page: &str,
    sources: &[Source],
    others: &[Source],
    paths_of: impl Fn(&str) -> Vec<String>,
) -> Vec<String> {
    let entries = entries(page);
    let mut wrongs = uncounted(&entries);
    for entry in &entries {
        let (text, heads) = (entry.lines.join("\n"), entry.heads.join(", "));
        let paths = paths_of(&text);
        if paths.is_empty() {
            wrongs.push(format!("{heads}: names nothing that keeps it"));
        }
        for path in paths {
            let files = sources.iter().chain(others).filter(|source| is_in(&source.name, &path));
            let files = files.filter(|source| is_of_tests(&source.name) == is_of_tests(&path));
            let cited: BTreeSet<String> = files.flat_map(cited).collect();
            let missing = entry.heads.iter().filter(|head| !cited.contains(*head));
            wrongs.extend(missing.map(|head| format!("{head}: is not cited in {path}, which is said to keep it")));
        }
    }
    wrongs.into_iter().map(|wrong| format!("{PAGE}: {wrong}")).collect()
}

/// The numbers that must have an entry.
fn numbers() -> impl Iterator<Item = String> {
    COUNTS.iter().flat_map(|(letter, count)| (1..=*count).map(move |number| format!("{letter}{number}")))
}

/// Rules that have no entry, or more than one, or that there are not to be.
fn uncounted(entries: &[Entry<'_>]) -> Vec<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for head in entries.iter().flat_map(|entry| &entry.heads) {
        *counts.entry(head.clone()).or_default() += 1;
    }
    let wanted: BTreeSet<String> = numbers().collect();
    let all: BTreeSet<&String> = wanted.iter().chain(counts.keys()).collect();
    let wrong = all.into_iter().filter_map(|head| {
        let (count, expected) = (counts.get(head).copied().unwrap_or_default(), usize::from(wanted.contains(head)));
        (count != expected).then(|| format!("{head}: has {count} entries, and is to have {expected}"))
    });
    wrong.collect()
}

/// Entries of the page: what begins with a row's first cell, or with what stands in bold at the start of an item.
fn entries(page: &str) -> Vec<Entry<'_>> {
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for line in page.lines() {
        let row = line.strip_prefix("| ").and_then(|row| row.split_once(" |"));
        let item = line.strip_prefix("- **").and_then(|item| item.split_once("**"));
        match row.or(item) {
            Some((head, _)) => entries.push(Entry { heads: citations(head).collect(), lines: vec![line] }),
            None if line.starts_with("  ") => entries.last_mut().into_iter().for_each(|entry| entry.lines.push(line)),
            None => entries.push(Entry { heads: Vec::new(), lines: Vec::new() }),
        }
    }
    entries.retain(|entry| !entry.heads.is_empty());
    entries
}

/// Rules that a file cites: in a comment outside of its tests, and a file of tests in any comment and in the names of tests.
fn cited(source: &Source) -> Vec<String> {
    let comment = |line: &str| -> Vec<String> {
        let comment = line.split_once("//").or_else(|| line.split_once("# ")).map_or("", |(_, comment)| comment);
        citations(comment).collect()
    };
    if !is_of_tests(&source.name) {
        let lines = (1..).zip(source.text.lines()).filter(|(number, _)| !source.outline.is_test_line(*number));
        return lines.flat_map(|(_, line)| comment(line)).collect();
    }
    let tests = source.outline.tests.iter().map(|test| test.split('_').next().unwrap_or_default().to_uppercase());
    source.text.lines().flat_map(comment).chain(tests.filter(|number| is_citation(number))).collect()
}

/// Whether a file or folder has nothing but tests.
fn is_of_tests(path: &str) -> bool {
    path.trim_end_matches(".rs").split('/').any(|part| part == "tests" || part.ends_with("_tests"))
}

/// Whether a file is what a path names: the file, one in the folder, or the one beside the folder that is its module.
fn is_in(name: &str, path: &str) -> bool {
    let path = path.trim_end_matches('/');
    name.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || rest == ".rs")
}

fn is_citation(word: &str) -> bool {
    let digits = word.strip_prefix(['R', 'D']);
    digits.is_some_and(|digits| !digits.is_empty() && digits.len() <= 2 && digits.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page with all that is to be there but D1, D2, R1 and R2, and these lines.
    fn page(lines: &str) -> String {
        let rest = numbers().filter(|number| !matches!(&number[1..], "1" | "2"));
        let rest: String = rest.map(|number| format!("- **{number}** (`all.rs`)\n")).collect();
        format!("{rest}\n{lines}")
    }

    fn wrongs(lines: &str) -> Vec<String> {
        let source = |(name, text): (&str, &str)| Source::new(name, text).unwrap();
        let b =
            format!("//! R1, R2\n{}", "#[cfg(test)]\nmod tests {\n    // D2\n    #[test]\n    fn d1_holds() {}\n}\n");
        let all = format!("//! {}", numbers().collect::<Vec<_>>().join(" "));
        let sources = [
            ("all.rs", all.as_str()),
            ("a/one.rs", "//! One (D1).\nconst R9: u8 = 1;"),
            ("a/tests.rs", "#[test]\nfn r1_holds() {}"),
            ("b.rs", &b),
        ];
        let others = [("Cargo.toml", "# What for (D2).")];
        let paths_of = |text: &str| text.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        let wrongs = wrongs_of(&page(lines), &sources.map(source), &others.map(source), paths_of);
        wrongs.iter().map(|wrong| wrong.trim_start_matches("docs/internals/invariants.md: ").to_owned()).collect()
    }

    #[test]
    fn rows_and_items_define_and_nothing_else_does() {
        let page = "| D1 | see D9 | R7 |\n- **R17, R18** not built\n- text R3\nR4";
        assert_eq!(known(page).into_iter().collect::<Vec<_>>(), ["D1", "R17", "R18"]);
    }

    #[test]
    fn a_page_that_agrees_with_its_files_passes() {
        let lines =
            "| D1 | x | `a/` |\n| D2 | x | `Cargo.toml` |\n- **R1** x\n  y (`a/tests.rs`, `b`)\n- **R2** (`b.rs`)\n";
        assert_eq!(wrongs(lines), Vec::<String>::new());
    }

    #[test]
    fn a_rule_that_is_missing_doubled_or_too_many_is_named() {
        let lines = "| D1 | x | `a/` |\n- **R1** (`b.rs`)\n- **R1, R2** (`b.rs`)\n- **R98, R99** x\n";
        let said = ["D2: has 0 entries, and is to have 1", "R1: has 2 entries, and is to have 1"];
        assert_eq!(wrongs(lines)[..2], said);
        let said = ["R98: has 1 entries, and is to have 0", "R99: has 1 entries, and is to have 0"];
        assert_eq!(wrongs(lines)[2..], [said[0], said[1], "R98, R99: names nothing that keeps it"]);
    }

    #[test]
    fn a_rule_that_is_not_built_is_refused() {
        let lines =
            "| D1 | Not built yet. | |\n| D2 | x | `Cargo.toml` |\n- **R1** Not built yet.\n- **R2** (`b.rs`)\n";
        assert_eq!(wrongs(lines), ["D1: names nothing that keeps it", "R1: names nothing that keeps it"]);
    }

    #[test]
    fn a_test_of_a_folder_does_not_cite_for_its_code() {
        let lines = "| D1 | x | `a` |\n| D2 | x | `b.rs` |\n- **R1** (`a`)\n- **R2** (`b.rs`)\n";
        let said =
            ["D2: is not cited in b.rs, which is said to keep it", "R1: is not cited in a, which is said to keep it"];
        assert_eq!(wrongs(lines), said);
    }

    #[test]
    fn a_rule_that_nothing_keeps_or_its_file_does_not_cite_is_named() {
        let lines = "| D1 | x | `a/tests.rs`, `b.rs` |\n| D2 | x | |\n- **R1** x\n\n  (`b.rs`)\n- **R2** (`a`)\n";
        let said = [
            "D1: is not cited in a/tests.rs, which is said to keep it",
            "D1: is not cited in b.rs, which is said to keep it",
            "D2: names nothing that keeps it",
            "R1: names nothing that keeps it",
            "R2: is not cited in a, which is said to keep it",
        ];
        assert_eq!(wrongs(lines), said);
    }
}
