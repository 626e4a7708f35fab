//! The iterators of an ordered map. They implement no `fold`, which `Flatten` would compile for each closure.

use super::{OrderedMap, Position};
use std::{slice, vec};

/// The entries of consecutive leaves, of which the first and the last may be partial.
#[derive(Clone)]
pub(super) struct Entries<Leaves, Leaf> {
    front: Leaf,
    middle: Leaves,
    back: Leaf,
    /// A lower bound of the number of remaining entries.
    at_least: usize,
}

type Shared<'a, T> = Entries<slice::Iter<'a, Vec<T>>, slice::Iter<'a, T>>;
type Exclusive<'a, T> = Entries<slice::IterMut<'a, Vec<T>>, slice::IterMut<'a, T>>;
type Owned<T> = Entries<vec::IntoIter<Vec<T>>, vec::IntoIter<T>>;

impl<Leaves, Leaf> Entries<Leaves, Leaf>
where
    Leaves: DoubleEndedIterator<Item: IntoIterator<IntoIter = Leaf>>,
    Leaf: DoubleEndedIterator + Default,
{
    pub(super) fn all(middle: Leaves, at_least: usize) -> Self {
        Self { front: Leaf::default(), middle, back: Leaf::default(), at_least }
    }

    fn next(&mut self) -> Option<Leaf::Item> {
        self.at_least = self.at_least.saturating_sub(1);
        loop {
            if let entry @ Some(_) = self.front.next() {
                return entry;
            }
            let Some(leaf) = self.middle.next() else { return self.back.next() };
            self.front = leaf.into_iter();
        }
    }

    fn next_back(&mut self) -> Option<Leaf::Item> {
        self.at_least = self.at_least.saturating_sub(1);
        loop {
            if let entry @ Some(_) = self.back.next_back() {
                return entry;
            }
            let Some(leaf) = self.middle.next_back() else { return self.front.next_back() };
            self.back = leaf.into_iter();
        }
    }
}

impl<'a, T> Shared<'a, T> {
    pub(super) fn between(leaves: &'a [Vec<T>], span: Option<(Position, Position)>) -> Self {
        let (front, middle, back): (&[T], &[Vec<T>], &[T]) = match span {
            None => (&[], &[], &[]),
            Some(((first, start), (last, end))) => match &leaves[first..=last] {
                [front, middle @ .., back] => (&front[start..], middle, &back[..end]),
                only => (&only[0][start..end], &[], &[]),
            },
        };
        Self { front: front.iter(), middle: middle.iter(), back: back.iter(), at_least: 0 }
    }
}

impl<'a, T> Exclusive<'a, T> {
    pub(super) fn between_mut(leaves: &'a mut [Vec<T>], span: Option<(Position, Position)>) -> Self {
        let (front, middle, back): (&mut [T], &mut [Vec<T>], &mut [T]) = match span {
            None => (&mut [], &mut [], &mut []),
            Some(((first, start), (last, end))) => match &mut leaves[first..=last] {
                [front, middle @ .., back] => (&mut front[start..], middle, &mut back[..end]),
                only => (&mut only[0][start..end], &mut [], &mut []),
            },
        };
        Self { front: front.iter_mut(), middle: middle.iter_mut(), back: back.iter_mut(), at_least: 0 }
    }
}

macro_rules! iterators {
    ($($name:ident$(<$life:lifetime>)?($entries:ty) -> $item:ty = |$entry:pat_param| $part:expr;)*) => {$(
        #[doc = concat!("An iterator over `", stringify!($item), "`, in the order of the keys.")]
        pub struct $name<$($life,)? K, V>(pub(super) $entries);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.0.next()?;
                Some($part)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.0.at_least, None)
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.0.next_back()?;
                Some($part)
            }
        }
    )*};
}

iterators! {
    Iter<'a>(Shared<'a, (K, V)>) -> (&'a K, &'a V) = |(key, value)| (key, value);
    Keys<'a>(Shared<'a, (K, V)>) -> &'a K = |(key, _)| key;
    Values<'a>(Shared<'a, (K, V)>) -> &'a V = |(_, value)| value;
    IterMut<'a>(Exclusive<'a, (K, V)>) -> (&'a K, &'a mut V) = |(key, value)| (&*key, value);
    ValuesMut<'a>(Exclusive<'a, (K, V)>) -> &'a mut V = |(_, value)| value;
    IntoIter(Owned<(K, V)>) -> (K, V) = |entry| entry;
    IntoKeys(Owned<(K, V)>) -> K = |(key, _)| key;
    IntoValues(Owned<(K, V)>) -> V = |(_, value)| value;
}

macro_rules! cloneable {
    ($($name:ident),*) => {$(
        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }
    )*};
}

cloneable!(Iter, Keys, Values);

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter(Entries::all(self.leaves.into_iter(), self.len))
    }
}

impl<'a, K, V> IntoIterator for &'a OrderedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrderedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
