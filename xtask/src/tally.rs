//! Test results: counts, failures and durations.

use std::fmt;
use std::ops::AddAssign;

/// Lines that the summary repeats from the beginning of a failure's output, and from its end.
const EXCERPT_LINES: usize = 12;
/// Width at which a repeated line is cut.
const EXCERPT_COLUMNS: usize = 400;

/// A failed test or check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) name: String,
    /// The part of its output that best explains it.
    pub(crate) excerpt: Vec<String>,
}

/// Results of any number of tests.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tally {
    pub(crate) passed: usize,
    pub(crate) skipped: usize,
    pub(crate) failures: Vec<Failure>,
    /// Seconds that each end-to-end suite took.
    pub(crate) suite_seconds: Vec<(String, f64)>,
    /// Seconds that each test took.
    pub(crate) test_seconds: Vec<(String, f64)>,
}

impl Tally {
    /// The result of one check.
    pub(crate) fn check(name: &str, succeeded: bool, output: &str) -> Self {
        let mut tally = Self::default();
        tally.add(name, succeeded, output);
        tally
    }

    /// Counts one test. The output of a failed one is kept from its first panic or error on, or else its end.
    /// A long one loses its middle, because the trace of a script ends with the command that failed.
    pub(crate) fn add(&mut self, name: &str, succeeded: bool, output: &str) {
        if succeeded {
            self.passed += 1;
            return;
        }
        let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
        let is_cause =
            |line: &&str| line.contains(" panicked at ") || line.starts_with("watchdog: ") || line.starts_with("error");
        let first = lines.iter().position(is_cause).unwrap_or(lines.len().saturating_sub(EXCERPT_LINES));
        let mut excerpt = Vec::from_iter(lines[first..].iter().take_while(|line| **line != "stack backtrace:"));
        if excerpt.len() > 2 * EXCERPT_LINES {
            excerpt.splice(EXCERPT_LINES..excerpt.len() - EXCERPT_LINES, [&"..."]);
        }
        let excerpt = excerpt.iter().map(|line| line.chars().take(EXCERPT_COLUMNS).collect()).collect();
        self.failures.push(Failure { name: name.to_owned(), excerpt });
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.skipped += other.skipped;
        self.failures.extend(other.failures);
        self.suite_seconds.extend(other.suite_seconds);
        self.test_seconds.extend(other.test_seconds);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failures.len(), self.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closing_line_has_the_three_counts() {
        let mut tally = Tally { passed: 4, skipped: 2, ..Tally::default() };
        tally += Tally::check("a", true, "");
        tally += Tally::check("b", false, "");
        assert_eq!(tally.to_string(), "5 passed, 1 failed, 2 skipped");
    }

    #[test]
    fn an_excerpt_begins_at_the_panic_or_is_the_end_of_the_output() {
        let noise: String = (0..100).map(|number| format!("line {number}\n")).collect();
        let excerpt = |output: &str| Tally::check("a", false, output).failures.remove(0).excerpt;
        let panicked = excerpt(&format!("{noise}thread 'main' panicked at a.rs:1:1:\nwhy\n{noise}"));
        assert_eq!(panicked[..2], ["thread 'main' panicked at a.rs:1:1:", "why"]);
        assert_eq!(panicked[EXCERPT_LINES..][..2], ["...", "line 88"]);
        assert_eq!(panicked.last().unwrap(), "line 99");
        assert_eq!(excerpt(&noise).last().unwrap(), "line 99");
    }
}
