//! Whether calls that ran at the same time could have run one after another.
//!
//! The search of Wing and Gong ("Testing and verifying concurrent objects", 1993), which remembers where it has been, as Lowe's does.

use std::collections::HashSet;
use std::hash::Hash;
use std::ops::Range;

/// The state of something that calls use one at a time.
pub trait Model: Clone + Eq + Hash {
    /// A call with its outcome.
    type Call;

    /// The states that a call may leave; none if it cannot have this outcome now.
    fn after(&self, call: &Self::Call) -> impl IntoIterator<Item = Self>;
}

/// Whether the calls have an order that the model allows, in which each comes after all that had ended before it began.
pub fn is_linearizable<M: Model>(start: M, history: &[(Range<u64>, M::Call)]) -> bool {
    let (mut open, mut seen) = (vec![(Vec::from_iter(0..history.len()), start)], HashSet::new());
    while let Some((left, state)) = open.pop() {
        let Some(first_end) = left.iter().map(|at| history[*at].0.end).min() else { return true };
        for first in left.iter().filter(|at| history[**at].0.start <= first_end) {
            let rest = || left.iter().copied().filter(|at| at != first).collect();
            let next = state.after(&history[*first].1).into_iter().map(|state| (rest(), state));
            open.extend(next.filter(|next| seen.insert(next.clone())));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Call {
        Write(u8),
        Read(u8),
    }
    use Call::{Read, Write};

    #[derive(Clone, PartialEq, Eq, Hash)]
    struct Register(u8);

    impl Model for Register {
        type Call = Call;

        fn after(&self, call: &Call) -> impl IntoIterator<Item = Self> {
            match *call {
                Write(value) => Some(Self(value)),
                Read(value) => (value == self.0).then_some(Self(value)),
            }
        }
    }

    #[test]
    fn a_read_may_miss_a_write_only_until_that_has_ended_or_was_seen() {
        assert!(is_linearizable(Register(0), &[(0..9, Write(1)), (1..2, Read(0)), (3..4, Read(1))]));
        assert!(!is_linearizable(Register(0), &[(0..9, Write(1)), (1..2, Read(1)), (3..4, Read(0))]));
        assert!(!is_linearizable(Register(0), &[(0..1, Write(1)), (2..3, Read(0))]));
    }

    #[test]
    fn writes_that_overlap_take_one_order_for_all() {
        let history = |last| [(0..3, Write(1)), (1..2, Write(2)), (4..5, Read(1)), (6..7, Read(last))];
        assert_eq!([1, 2].map(|last| is_linearizable(Register(0), &history(last))), [true, false]);
    }
}
