//! The expressions of `holdfast find`, one argument a line.

use anyhow::Result;
use holdfast_proto::search::Facts;
use holdfast_proto::volume::TreeEntry;
use holdfast_volume::trees::{Entry, Expression, Found, Surroundings};

const NOW_NS: i64 = 1_800_000_000_000_000_000;

struct Host;

impl Surroundings for Host {
    fn now_ns(&self) -> i64 {
        NOW_NS
    }

    fn user(&self, text: &str) -> Result<u32> {
        Ok(text.parse()?)
    }

    fn group(&self, text: &str) -> Result<u32> {
        self.user(text)
    }

    fn modified_ns(&self, _: &[u8]) -> Result<i64> {
        Ok(NOW_NS)
    }

    fn time_ns(&self, text: &str) -> Result<i64> {
        Ok(text.parse()?)
    }
}

/// A table leaves out no file that the expression prints.
pub(crate) fn run(bytes: &[u8]) {
    let words = Vec::from_iter(bytes.split(|it| *it == b'\n').filter(|it| !it.is_empty()));
    let Ok(expression) = Expression::parse(&words, &Host) else { return };
    let search = expression.query(true).search.expect("it is a search");
    for (number, name) in (0_u32..).zip(["a", "A.txt", "b.o", "[x]", "é*", "K"]) {
        let time_ns = NOW_NS - i64::from(number) * 50_000_000_000_000;
        let facts = Facts {
            mode: 0o100_640 + number,
            uid: number,
            links_count: 1,
            size_bytes: 700 << (4 * number),
            mtime_ns: time_ns,
            used_ns: Some(time_ns),
            ..Facts::default()
        };
        let may_match = search.may_match(name.as_bytes(), &facts);
        let entry = Entry { listed: TreeEntry { facts: Some(facts.into()), ..TreeEntry::default() }, identity: (0, 2) };
        let path = format!("top/{name}");
        let found = Found { path: path.as_bytes(), depth: 1, parent: 1, entry: &entry };
        expression.apply(found, &mut |_| assert!(may_match, "{name} is left out")).expect("all facts are known");
    }
}
