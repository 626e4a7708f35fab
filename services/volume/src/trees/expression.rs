//! The expression of `holdfast find`: its exact evaluation, and the coarser one that lets a table leave out files.

mod parser;

use std::ffi::{CStr, CString};
use std::io;

use holdfast_proto::Wire as _;
use holdfast_proto::search::term::Operation;
use holdfast_proto::search::{Fact, Facts, Search, Term};
use holdfast_proto::volume::Query;
use holdfast_proto::volume::query::Subject;
use nix::libc;

pub use self::parser::Surroundings;
use super::{Found, needs_table};

#[derive(Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Test(Operation),
    Glob {
        pattern: CString,
        is_of_path: bool,
        ignores_case: bool,
    },
    Inode(u64),
    /// With the byte that ends the line.
    Print(u8),
    Prune,
}

/// Tests, actions and options in the syntax of find(1).
#[derive(Debug)]
pub struct Expression {
    root: Node,
    depths: std::ops::RangeInclusive<usize>,
    /// `-xdev` was given.
    pub stays_on_device: bool,
    needs_facts: bool,
    needs_uses: bool,
    needs_classes: bool,
}

/// A formula in postfix order, with its constants folded.
#[derive(Clone, PartialEq)]
struct Formula(Vec<Term>);

impl Formula {
    fn of(operation: Operation) -> Self {
        Self(vec![operation.into()])
    }

    fn constant(value: bool) -> Self {
        Self::of(Operation::Constant(value))
    }

    fn unknown() -> Self {
        Self(vec![Term::default()])
    }

    /// A conjunction if `neutral` is true, and otherwise a disjunction.
    fn join(mut self, other: Self, neutral: bool) -> Self {
        if self == Self::constant(!neutral) || other == Self::constant(neutral) {
            return self;
        }
        if other == Self::constant(!neutral) || self == Self::constant(neutral) {
            return other;
        }
        self.0.extend(other.0);
        self.0.push(if neutral { Operation::And(true) } else { Operation::Or(true) }.into());
        // Less knowledge only makes the table send more.
        if self.0.len() > Search::BYTES_MAX { Self::unknown() } else { self }
    }

    fn negated(mut self) -> Self {
        match self.0[..] {
            [Term { operation: Some(Operation::Constant(value)) }] => return Self::constant(!value),
            _ => self.0.push(Operation::Not(true).into()),
        }
        self
    }
}

/// The longest text that every match of a pattern contains, as far as that is obvious.
fn literal_part(pattern: &[u8]) -> &[u8] {
    let plain = pattern.split(|it| b"[\\".contains(it)).next().unwrap_or_default();
    plain.split(|it| b"*?".contains(it)).max_by_key(|it| it.len()).unwrap_or_default()
}

fn matches_glob(pattern: &CStr, text: &[u8], ignores_case: bool) -> bool {
    let flags = if ignores_case { libc::FNM_CASEFOLD } else { 0 };
    // SAFETY: both strings end with a zero.
    CString::new(text).is_ok_and(|text| unsafe { libc::fnmatch(pattern.as_ptr(), text.as_ptr(), flags) } == 0)
}

/// The last component, also of an operand such as `dir/`.
fn name_in(path: &[u8]) -> &[u8] {
    path.rsplit(|it| *it == b'/').find(|it| !it.is_empty()).unwrap_or(b"/")
}

struct Evaluation<'a> {
    found: Found<'a>,
    facts: &'a Facts,
    print: &'a mut dyn FnMut(u8),
    is_pruned: bool,
}

impl Node {
    /// The condition under which it is true, and that under which it prints.
    fn formulas(&self) -> (Formula, Formula) {
        let silent = |value| (value, Formula::constant(false));
        match self {
            Self::All(parts) | Self::Any(parts) => {
                let neutral = matches!(self, Self::All(_));
                parts.iter().map(Self::formulas).fold(silent(Formula::constant(neutral)), |(value, prints), next| {
                    let is_reached = if neutral { value.clone() } else { value.clone().negated() };
                    (value.join(next.0, neutral), prints.join(is_reached.join(next.1, true), false))
                })
            }
            Self::Not(part) => {
                let (value, prints) = part.formulas();
                (value.negated(), prints)
            }
            Self::Test(test) => silent(Formula::of(test.clone())),
            Self::Glob { pattern, is_of_path: false, ignores_case } => {
                let part = literal_part(pattern.as_bytes()).to_vec().into();
                silent(Formula::of(if *ignores_case {
                    Operation::CaselessNamePart(part)
                } else {
                    Operation::NamePart(part)
                }))
            }
            Self::Glob { .. } | Self::Inode(_) => silent(Formula::unknown()),
            Self::Print(_) => (Formula::constant(true), Formula::constant(true)),
            Self::Prune => silent(Formula::constant(true)),
        }
    }

    fn evaluate(&self, it: &mut Evaluation<'_>) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.evaluate(it)),
            Self::Any(parts) => parts.iter().any(|part| part.evaluate(it)),
            Self::Not(part) => !part.evaluate(it),
            Self::Test(test) => test.test(b"", it.facts) == Some(true),
            Self::Glob { pattern, is_of_path, ignores_case } => {
                matches_glob(pattern, if *is_of_path { it.found.path } else { name_in(it.found.path) }, *ignores_case)
            }
            Self::Inode(number) => it.found.entry.identity.1 == *number,
            Self::Print(end) => {
                (it.print)(*end);
                true
            }
            Self::Prune => {
                it.is_pruned = true;
                true
            }
        }
    }
}

impl Expression {
    /// The query for [`search`](super::search). With `shows_facts`, each entry has its facts and its class.
    #[must_use]
    pub fn query(&self, shows_facts: bool) -> Query {
        let mut search = Search { terms: self.root.formulas().1.0, needs_facts: self.needs_facts || shows_facts };
        if search.encoded_len() > Search::BYTES_MAX {
            search.terms.clear();
        }
        let (subject, counts_stores) = (Some(Subject::TreeSearch(true)), self.needs_classes || shows_facts);
        Query { subject, search: Some(search.into()), counts_stores, ..Query::default() }
    }

    /// Calls `print` for each action that applies, with the byte that ends its line. Returns whether to enter a directory.
    pub fn apply(&self, found: Found<'_>, print: &mut dyn FnMut(u8)) -> io::Result<bool> {
        let none = Facts::default();
        let facts = found.entry.listed.facts.as_deref().unwrap_or(&none);
        if (self.needs_uses || self.needs_classes) && facts.used_ns.is_none() {
            return Err(needs_table());
        }
        let mut evaluation = Evaluation { found, facts, print, is_pruned: false };
        if self.depths.contains(&found.depth) {
            self.root.evaluate(&mut evaluation);
        }
        Ok(!evaluation.is_pruned && found.depth < *self.depths.end())
    }

    /// Names the cause if a table has refused the query.
    #[must_use]
    pub fn explain(&self, error: io::Error) -> io::Error {
        match self.needs_classes && error.kind() == io::ErrorKind::InvalidInput {
            true => io::Error::other("the volume has no such storage class; see 'holdfast class list'"),
            false => error,
        }
    }

    fn note(&mut self, test: &Operation) {
        self.needs_facts |= !matches!(test, Operation::Constant(_));
        self.needs_uses |= matches!(test, Operation::Bounds(it) if it.fact() == Fact::Used);
        self.needs_classes |= matches!(test, Operation::Class(_));
    }
}
