//! Values that are stored once, however many volumes have them.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use imbl::OrdSet;

/// Unused values that an [`Interner`] keeps even if it has no others.
const UNUSED_MIN: usize = 64;

/// A value that is copied when it is changed, if anything else refers to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shared<T>(Arc<T>);

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

/// Makes equal values share their memory. Unused ones are dropped whenever its size has doubled.
#[derive(Clone, Debug)]
pub(crate) struct Interner<T: Ord> {
    values: OrdSet<Shared<T>>,
    kept_count: usize,
}

impl<T: Ord> Default for Interner<T> {
    fn default() -> Self {
        Self { values: OrdSet::new(), kept_count: 0 }
    }
}

impl<T: Clone + Ord> Interner<T> {
    pub(crate) fn intern(&mut self, value: &mut Shared<T>) {
        let is_shared = |it: &Shared<T>| Arc::strong_count(&it.0) > 1;
        if is_shared(value) {
            return;
        }
        if let Some(known) = self.values.get(&*value) {
            value.clone_from(known);
            return;
        }
        self.values.insert(value.clone());
        if self.values.len() > 2 * self.kept_count + UNUSED_MIN {
            self.values = self.values.iter().filter(|it| is_shared(it)).cloned().collect();
            self.kept_count = self.values.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_shared_until_one_changes_and_unused_ones_are_dropped() {
        let (mut interner, mut first, mut second) = (Interner::<u32>::default(), Shared::from(0), Shared::from(0));
        interner.intern(&mut first);
        (1..1_000).for_each(|value: u32| interner.intern(&mut value.into()));
        interner.intern(&mut second);
        assert!(Arc::ptr_eq(&first.0, &second.0) && interner.values.len() < 2 * UNUSED_MIN);
        *second += 1;
        assert_eq!((*first, *second), (0, 1));
    }
}
