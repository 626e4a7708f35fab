//! Markdown tables of results, and their places in `docs/benchmarks.md`.

use anyhow::{Context, Result};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/benchmarks.md");

/// A table that prints each row as it is added, so that an interrupted run still shows its results.
#[derive(Default)]
pub(crate) struct Table {
    text: String,
}

impl Table {
    /// Adds a row. The first row is the header.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = impl Into<String>>) {
        let cells: Vec<String> = cells.into_iter().map(Into::into).collect();
        let rule = if self.text.is_empty() { format!("|{}\n", "---|".repeat(cells.len())) } else { String::new() };
        let lines = format!("| {} |\n{rule}", cells.join(" | "));
        print!("{lines}");
        self.text.push_str(&lines);
    }

    /// Replaces the page's table of this name.
    pub(crate) fn write_docs(&self, name: &str) -> Result<()> {
        anyhow::ensure!(!self.text.is_empty(), "this command produces no table for --write-docs");
        let page = read_page()?;
        let (before, after) = around(&page, name)?;
        std::fs::write(PAGE, [before, &self.text, after].concat()).with_context(|| format!("cannot write {PAGE}"))
    }

    #[cfg(test)]
    pub(crate) fn lines(&self) -> Vec<&str> {
        self.text.lines().collect()
    }
}

/// Parses the value of `--write-docs`, so that a wrong name fails before the benchmark runs.
pub(crate) fn name_on_page(name: &str) -> Result<String> {
    around(&read_page()?, name).map(|_| name.to_owned())
}

fn read_page() -> Result<String> {
    std::fs::read_to_string(PAGE).with_context(|| format!("cannot read {PAGE}"))
}

/// The text before and after the table that follows the line `<!-- table: NAME -->`.
fn around<'a>(page: &'a str, name: &str) -> Result<(&'a str, &'a str)> {
    let marker = format!("<!-- table: {name} -->\n");
    let start = page.find(&marker).with_context(|| format!("docs/benchmarks.md has no table named '{name}'"))?;
    let (before, rest) = page.split_at(start + marker.len());
    let length: usize = rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).map(str::len).sum();
    Ok((before, &rest[length..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_table_is_replaced() {
        let page = "<!-- table: ab -->\n| 1 |\n\n<!-- table: a -->\n| 2 |\n| 3 |\n\n| 4 |\n";
        assert_eq!(around(page, "a").unwrap(), ("<!-- table: ab -->\n| 1 |\n\n<!-- table: a -->\n", "\n| 4 |\n"));
        assert_eq!(around(page, "b").unwrap_err().to_string(), "docs/benchmarks.md has no table named 'b'");
    }

    #[test]
    fn every_command_on_the_page_names_one_of_its_tables() {
        let page = read_page().unwrap();
        let commands = page.lines().filter(|line| line.starts_with("cargo xtask "));
        let names: Vec<_> = commands.filter_map(|line| Some(line.split_once(" --write-docs ")?.1)).collect();
        assert_eq!(names.len(), page.matches("<!-- table: ").count());
        for name in names {
            assert_eq!(name_on_page(name).unwrap(), name);
        }
    }
}
