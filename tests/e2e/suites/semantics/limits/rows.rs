//! Keeps the page and this suite in step: `rows.txt` names the tests of each row.

use holdfast_tests::{Claim, Room, Run, claims, paths};

pub(super) const CLAIMS: &[Claim] = &claims![30 => every_row_of_the_page_has_tests_that_exist];

const PAGE: &str = include_str!("../../../../../docs/reference/limits.md");
const ROWS: &str = include_str!("rows.txt");

fn without_links(row: &str) -> String {
    let mut parts = row.split("](");
    let first = parts.next().unwrap_or_default();
    parts.fold(first.to_owned(), |text, part| text + part.split_once(')').unwrap().1).replace('[', "")
}

/// The rows of all tables, without their headings.
fn rows_of_page() -> Vec<String> {
    let lines: Vec<&str> = PAGE.lines().collect();
    let tables = lines.split(|line| !line.starts_with('|'));
    tables.flat_map(|table| table.iter().skip(2)).map(|row| without_links(row.trim_matches(['|', ' ']))).collect()
}

fn every_row_of_the_page_has_tests_that_exist(_: &mut Room) {
    let lines: Vec<&str> = ROWS.lines().filter(|line| !line.starts_with('#')).collect();
    let known: Vec<&[&str]> = lines.chunk_by(|_, next| next.starts_with(' ')).collect();
    let (page, listed) = (rows_of_page(), known.iter().map(|entry| entry[0]).collect::<Vec<_>>());
    for row in &page {
        assert!(
            listed.contains(&row.as_str()),
            "test this limit, and add it to tests/e2e/suites/semantics/limits/rows.txt: {row}"
        );
    }
    let root = paths::repository();
    let arguments = ["-rhoE", "--include=*.rs", "--exclude-dir=target", r"fn \w+\(", "."];
    let functions = Run::new("grep").args(arguments).within(root).ok();
    for entry in known {
        let (row, tests) = entry.split_first().unwrap();
        assert!(page.iter().any(|it| it == row), "the page no longer has this row: {row}");
        assert!(!tests.is_empty(), "no test is named for this row: {row}");
        for test in tests {
            assert!(functions.contains(&format!("fn {}(", test.trim())), "there is no test {test}");
        }
    }
}
