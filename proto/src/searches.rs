//! Evaluates searches and groupings, in tables and in commands alike (decision 42). Pure.

use crate::search::grouping::By;
use crate::search::term::Operation;
use crate::search::{Bounds, Fact, Facts, Grouping, Search, Term};
use smallvec::SmallVec;

const DAY_NS: i64 = 24 * 3600 * 1_000_000_000;
const TYPE_BITS: u32 = 0o170_000;

impl Facts {
    /// The letters of `find -type`, with their bits of the mode.
    pub const TYPES: [(&str, u32); 7] = [
        ("p", 0o010_000),
        ("c", 0o020_000),
        ("d", 0o040_000),
        ("b", 0o060_000),
        ("f", 0o100_000),
        ("l", 0o120_000),
        ("s", 0o140_000),
    ];

    /// As `find -type` names it.
    #[must_use]
    pub fn type_letter(&self) -> Option<&'static str> {
        Self::TYPES.into_iter().find_map(|(letter, bits)| (self.mode & TYPE_BITS == bits).then_some(letter))
    }
}

impl Bounds {
    /// A test of any fact but the mode.
    #[must_use]
    pub fn of(fact: Fact, min: i64, max: i64) -> Self {
        Self { fact: fact.into(), mask: 0, min, max }
    }

    fn contain(&self, facts: &Facts) -> Option<bool> {
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let value = match Fact::try_from(self.fact).ok()? {
            Fact::Mode => (facts.mode & self.mask).into(),
            Fact::Uid => facts.uid.into(),
            Fact::Gid => facts.gid.into(),
            Fact::Links => facts.links_count.into(),
            Fact::Size => signed(facts.size_bytes),
            Fact::Atime => facts.atime_ns,
            Fact::Mtime => facts.mtime_ns,
            Fact::Ctime => facts.ctime_ns,
            Fact::Empty => facts.is_empty.into(),
            Fact::Used => facts.used_ns?,
            Fact::Idle => facts.idle_s.map_or(-1, signed),
        };
        Some((self.min..=self.max).contains(&value))
    }
}

impl From<Operation> for Term {
    fn from(operation: Operation) -> Self {
        Self { operation: Some(operation) }
    }
}

impl Operation {
    /// The value of a test; `None` if it is unknown.
    #[must_use]
    pub fn test(&self, name: &[u8], facts: &Facts) -> Option<bool> {
        let lacks = |part: &[u8], equal: fn(&[u8], &[u8]) -> bool| {
            (!part.is_empty() && !name.windows(part.len()).any(|it| equal(it, part))).then_some(false)
        };
        match self {
            Self::Constant(value) => Some(*value),
            Self::Bounds(bounds) => bounds.contain(facts),
            Self::Class(class) => Some(facts.class.eq_ignore_ascii_case(class)),
            Self::NamePart(part) => lacks(part, <[u8]>::eq),
            Self::CaselessNamePart(part) if name.is_ascii() && part.is_ascii() => {
                lacks(part, <[u8]>::eq_ignore_ascii_case)
            }
            Self::CaselessNamePart(_) | Self::And(_) | Self::Or(_) | Self::Not(_) => None,
        }
    }
}

impl Search {
    /// The limit of its encoding, which bounds a table's work for each name.
    pub const BYTES_MAX: usize = 4096;

    /// False if the file is certain not to match.
    #[must_use]
    pub fn may_match(&self, name: &[u8], facts: &Facts) -> bool {
        let mut stack = SmallVec::<[Option<bool>; 16]>::new();
        for term in &self.terms {
            let value = match &term.operation {
                Some(Operation::Not(_)) => stack.pop().flatten().map(|it| !it),
                Some(both @ (Operation::And(_) | Operation::Or(_))) => {
                    let (right, left) = (stack.pop().flatten(), stack.pop().flatten());
                    let decisive = Some(matches!(both, Operation::Or(_)));
                    if left == decisive || right == decisive { decisive } else { left.and(right) }
                }
                Some(test) => test.test(name, facts),
                None => None,
            };
            stack.push(value);
        }
        stack.pop().flatten() != Some(false)
    }
}

impl Grouping {
    /// The groups of ages begin at these numbers of days.
    pub const AGES_DAYS: [u32; 7] = [0, 1, 7, 30, 90, 365, 1095];

    /// The name of the group of ages that begins at so many days.
    #[must_use]
    pub fn age_name(days: u32) -> String {
        let end = Self::AGES_DAYS.into_iter().find(|next| *next > days);
        end.map_or_else(|| format!("{days}+ days"), |end| format!("{days}-{end} days"))
    }

    /// A user, a group, or one of [`Self::AGES_DAYS`]. `None` if the last use is unknown.
    #[must_use]
    pub fn group_of(&self, facts: &Facts) -> Option<u32> {
        match self.by() {
            By::Owner => Some(facts.uid),
            By::Group => Some(facts.gid),
            By::Age => {
                let days = self.now_ns.saturating_sub(facts.used_ns?).max(0) / DAY_NS;
                Self::AGES_DAYS.into_iter().rfind(|first| i64::from(*first) <= days)
            }
        }
    }
}
