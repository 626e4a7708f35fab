//! One traversal of a table's trees and totals serves both to save and to load them. Its order is part of the stored format.

use super::btree::ByteTree;
use super::stored::{PageSink, PageSource, StoredTree, invalid};
use bytes::{Buf, BufMut};
use std::{fmt, io};

/// Tells where a checkpoint keeps the nodes of a table, so that the next one can skip those that are unchanged.
#[derive(Default)]
pub struct PageIndex(Vec<StoredTree>);

impl fmt::Debug for PageIndex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PageIndex").finish_non_exhaustive()
    }
}

/// `roots` holds the totals, and the references to the trees.
pub(crate) enum Direction<'a> {
    /// Leaves the trees empty.
    Save {
        base: &'a PageIndex,
        sink: &'a mut dyn PageSink,
        roots: &'a mut Vec<u8>,
    },
    Load {
        source: PageSource<'a>,
        roots: &'a [u8],
    },
}

pub(crate) struct Pager<'a> {
    direction: Direction<'a>,
    index: PageIndex,
}

impl Direction<'_> {
    pub(crate) fn run(self, state: &mut dyn Paged) -> io::Result<PageIndex> {
        let mut pager = Pager { direction: self, index: PageIndex::default() };
        state.visit(&mut pager)?;
        match pager.direction {
            Direction::Load { roots: [_, ..], .. } => Err(invalid()),
            _ => Ok(pager.index),
        }
    }
}

/// State that a paged checkpoint stores as it is.
pub(crate) trait Paged {
    fn visit(&mut self, pager: &mut Pager<'_>) -> io::Result<()>;
}

impl Paged for u64 {
    fn visit(&mut self, pager: &mut Pager<'_>) -> io::Result<()> {
        match &mut pager.direction {
            Direction::Save { roots, .. } => roots.put_u64_le(*self),
            Direction::Load { roots, .. } => *self = roots.try_get_u64_le().map_err(|_| invalid())?,
        }
        Ok(())
    }
}

/// The elements must contain no trees, which are identified by their position.
impl<T: Paged + Default> Paged for Vec<T> {
    fn visit(&mut self, pager: &mut Pager<'_>) -> io::Result<()> {
        let mut count = self.len() as u64;
        count.visit(pager)?;
        let mut present = std::mem::take(self).into_iter();
        for _ in 0..count {
            let mut element = present.next().unwrap_or_default();
            element.visit(pager)?;
            self.push(element);
        }
        Ok(())
    }
}

impl Paged for ByteTree {
    fn visit(&mut self, pager: &mut Pager<'_>) -> io::Result<()> {
        let (tree, stored) = match &mut pager.direction {
            Direction::Save { base, sink, roots } => {
                let empty = StoredTree::default();
                let former = base.0.get(pager.index.0.len()).unwrap_or(&empty);
                (Self::default(), former.update(self, &mut **sink, roots)?)
            }
            Direction::Load { source, roots } => StoredTree::load(roots, *source)?,
        };
        *self = tree;
        pager.index.0.push(stored);
        Ok(())
    }
}

/// Implements [`Paged`] for the listed fields. Those after the semicolon are restored from records, as in an export. A new field
/// does not compile until it is in one of the lists.
macro_rules! paged {
    ($type:ty: $($field:tt),+ $(; $($other:ident),+)?) => {
        impl $crate::tree::Paged for $type {
            fn visit(&mut self, pager: &mut $crate::tree::Pager<'_>) -> std::io::Result<()> {
                let Self { $($field: _,)+ $($($other: _,)+)? } = self;
                $($crate::tree::Paged::visit(&mut self.$field, pager)?;)+
                Ok(())
            }
        }
    };
}

pub(crate) use paged;
