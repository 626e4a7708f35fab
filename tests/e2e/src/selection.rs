//! The command line of the end-to-end program: `e2e SUITE [FILTER]...` for people, and the part of libtest's interface that
//! nextest uses. To nextest each suite is one test, so that the suite's tests share a cluster.

/// The suite and the tests that were asked for. Other options of test runners are ignored.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) list: bool,
    pub(crate) suite: Option<String>,
    ignored_only: bool,
    exact: bool,
    filters: Vec<String>,
    skip: Vec<String>,
    /// Words of [`crate::variables::FILTER`]: names of suites, and parts of tests' names.
    inherited: (Vec<String>, Vec<String>),
    /// Its words after `!`: parts of the names of tests that do not run.
    excluded: Vec<String>,
}

impl Selection {
    /// `inherited` is the value of [`crate::variables::FILTER`].
    pub(crate) fn parse(mut words: impl Iterator<Item = String>, inherited: &str, suites: &[&str]) -> Self {
        let excluded = inherited.split_whitespace().filter_map(|word| word.strip_prefix('!')).map(str::to_owned);
        let included = inherited.split_whitespace().filter(|word| !word.starts_with('!')).map(str::to_owned);
        let inherited = included.partition(|word| suites.contains(&&**word));
        let mut selection = Self { inherited, excluded: excluded.collect(), ..Self::default() };
        while let Some(word) = words.next() {
            match word.as_str() {
                "--list" => selection.list = true,
                "--ignored" => selection.ignored_only = true,
                "--exact" => selection.exact = true,
                "--skip" => selection.skip.extend(words.next()),
                "--format" | "--test-threads" | "--color" | "--logfile" | "-Z" => drop(words.next()),
                option if option.starts_with('-') => {}
                _ if selection.suite.is_none() => selection.suite = Some(word),
                _ => selection.filters.push(word),
            }
        }
        selection
    }

    /// Whether a test of a suite passes all filters.
    pub(crate) fn wants(&self, suite: &str, test: &str) -> bool {
        let matches = |filter: &String| if self.exact { test == filter } else { test.contains(filter.as_str()) };
        let (suites, parts) = &self.inherited;
        !self.ignored_only
            && (suites.is_empty() || suites.iter().any(|name| name == suite))
            && (parts.is_empty() || parts.iter().any(|part| test.contains(part.as_str())))
            && (self.filters.is_empty() || self.filters.iter().any(matches))
            && !self.excluded.iter().any(|part| test.contains(part.as_str()))
            && !self.skip.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(line: &str, inherited: &str) -> bool {
        let selection = Selection::parse(line.split_whitespace().map(str::to_owned), inherited, &["posix", "fio"]);
        selection.wants("posix", "rename_over_a_file")
    }

    #[test]
    fn filters_are_parts_of_names_unless_exact() {
        assert!(wants("posix --nocapture --test-threads 1 rename", ""));
        assert!(!wants("posix --exact rename", ""));
        assert!(!wants("posix --skip rename", ""));
        assert!(!wants("--ignored --list", ""));
    }

    #[test]
    fn an_inherited_word_after_an_exclamation_mark_excludes_tests() {
        assert!(wants("--exact posix", "!link") && !wants("--exact posix", "!link !rename"));
    }

    #[test]
    fn nextest_selects_a_whole_suite() {
        assert!(wants("--list --format terse", "") && wants("--exact posix --nocapture", ""));
    }

    #[test]
    fn an_inherited_word_names_a_suite_or_a_part_of_a_test() {
        for (inherited, wanted) in [("posix", true), ("fio posix rename", true), ("fio rename", false), ("link", false)]
        {
            assert_eq!(wants("--exact posix", inherited), wanted, "{inherited}");
        }
    }
}
