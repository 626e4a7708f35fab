//! Extent maps without a table.

use super::*;
use crate::records::HOLE;
use crate::tree::PackedTree;
use holdfast_common::ChunkId;
use proptest::prelude::*;

const FILE: InodeId = InodeId(5);

/// For tests that damage the maps.
pub(crate) struct Raw<'a> {
    pub(crate) base: &'a mut Runs,
    pub(crate) fresh: &'a mut Runs,
    pub(crate) dead: &'a mut PackedTree<(InodeId, u64), u64>,
    pub(crate) allocated: &'a mut PackedTree<(InodeId, u64), u64>,
    pub(crate) allocated_pages: &'a mut u64,
}

impl ExtentMaps {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        let Self { base, fresh, dead: Intervals(dead), allocated: Intervals(allocated), allocated_pages } = self;
        Raw { base, fresh, dead, allocated, allocated_pages }
    }
}

fn run_of(chunk: u64, length_bytes: u32) -> Run {
    Run { chunk: ChunkId(chunk), chunk_offset: 0, length_bytes }
}

#[test]
fn an_overwritten_extent_is_offered_to_snapshots_before_its_chunk_is_released() {
    use Effect::{Acquired, PagesAdded, PagesRemoved, Released, Replaced};
    let (mut maps, [old, new, hole]) = (ExtentMaps::default(), [1, 2, HOLE.0].map(|chunk| run_of(chunk, 10)));
    Editor::new(&mut maps, FILE).map(0, old, &mut 1).unwrap();
    let mut editor = Editor::new(&mut maps, FILE);
    editor.map(0, new, &mut 1).unwrap();
    let expected = [Replaced(0, old), PagesRemoved(1), Released(old), Replaced(0, hole), PagesAdded(1), Acquired(new)];
    assert_eq!(editor.finish()[..], expected);
}

proptest! {
    #[test]
    fn readers_see_the_last_write_and_references_add_up_under_any_budget(
        steps in prop::collection::vec((0..5, 0..48u8, 1..16u8, 0..3usize), 1..40),
    ) {
        let (mut maps, mut model, mut referred_bytes) = (ExtentMaps::default(), [0; 64], 0);
        for (chunk, (kind, from, length, mut budget)) in (1..).zip(steps) {
            let mut editor = Editor::new(&mut maps, FILE);
            let bytes = &mut model[usize::from(from)..usize::from(from + length)];
            let result = match kind {
                0 => editor.free_dead(from.into(), &mut budget),
 4 => editor.defer(from.into()..(from + length).into()).map(|()| bytes.fill(0)),
                1 => editor.clear(from.into(), (from + length).into(), &mut budget).map(|()| bytes.fill(0)),
                _ => editor.map(from.into(), run_of(chunk, length.into()), &mut budget).map(|()| bytes.fill(chunk)),
            };
            prop_assert_eq!(result, Ok(()));
            for effect in editor.finish() {
                match effect {
                    Effect::Acquired(run) => referred_bytes += run.length_bytes,
                    Effect::Released(run) => referred_bytes -= run.length_bytes,
                    _ => {}
                }
            }
            let seen = (0..64).map(|at| maps.live(FILE, at, at + 1).next().map_or(0, |(_, run)| run.chunk.0));
            prop_assert_eq!(Vec::from_iter(seen), model);
            prop_assert_eq!(maps.all().map(|(_, run)| run.length_bytes).sum::<u32>(), referred_bytes);
        }
        prop_assert_eq!(Editor::new(&mut maps, FILE).reap(u64::MAX, &mut 1000), Ok(true));
        prop_assert_eq!(maps, ExtentMaps::default());
    }
}
