//! Injected bugs: deliberate faults by which tests prove that their checks work.
//!
//! Each crate lists its bugs in an enum whose first variant is `None`, and tests for one with `==` or `!=`, never with a
//! pattern. Without the feature `injected-bugs` such a comparison is a constant, so the compiler removes the faulty code.

/// Compares two discriminants. A bug that is compiled out equals nothing, not even itself.
#[inline(always)]
#[must_use]
pub const fn equal(is_compiled_in: bool, left: usize, right: usize) -> bool {
    left == right && (is_compiled_in || (left == 0 && right == 0))
}

/// Declares an enum of injected bugs, or implements `PartialEq` for an existing one.
/// The enum's crate has them in its unit tests, and with its own feature `injected-bugs`, which only the simulation enables.
#[macro_export]
macro_rules! injected_bugs {
    ($(#[$doc:meta])* pub enum $bugs:ident { $(#[$none:meta])* None, $($(#[$about:meta])* $bug:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default)]
        pub enum $bugs {
            $(#[$none])*
            #[default]
            None,
            $($(#[$about])* $bug,)*
        }

        impl $bugs {
            /// Every bug.
            pub const ALL: [Self; [$(stringify!($bug)),*].len()] = [$(Self::$bug),*];
        }

        $crate::injected_bugs!($bugs);
    };
    ($bugs:ty) => {
        const _: () = assert!(<$bugs>::None as usize == 0);

        impl PartialEq for $bugs {
            #[inline(always)]
            fn eq(&self, other: &Self) -> bool {
                $crate::injected::equal(cfg!(any(test, feature = "injected-bugs")), *self as usize, *other as usize)
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_selected_only_if_it_is_compiled_in() {
        assert!(equal(true, 3, 3) && !equal(false, 3, 3));
        for is_compiled_in in [false, true] {
            assert!(equal(is_compiled_in, 0, 0));
            assert!(!equal(is_compiled_in, 0, 3) && !equal(is_compiled_in, 3, 0) && !equal(is_compiled_in, 2, 3));
        }
    }
}
