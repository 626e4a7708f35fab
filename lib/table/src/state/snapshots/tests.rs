//! The catalog, saved values and past extents without a table.

use super::catalog::Catalog;
use super::layers::PastExtents;
use super::overlay::Overlay;
use super::versions::Versions;
use super::*;
use crate::level::HISTORY_LEVEL;
use crate::records::Run;
use crate::state::extents::Runs;
use bytes::Bytes;
use holdfast_common::{ChunkId, Random};
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::INDEX_TAG;
use holdfast_proto::volume::Snapshot;

const FILE: InodeId = InodeId(5);

fn named(name: &str) -> Snapshot {
    Snapshot { directory: 1, name: name.into(), next_inode: 9, ..Snapshot::default() }
}

#[test]
fn a_deleted_snapshot_frees_its_name_at_once_and_its_tag_after_the_merge() {
    let mut catalog = Catalog::default();
    assert_eq!(catalog.add(named("a"), 1..u64::MAX, true, HISTORY_LEVEL), Err(Code::Unavailable.into()));
    assert_eq!(catalog.add(named("a"), 1..u64::MAX, false, HISTORY_LEVEL), Ok(1));
    assert!(catalog.add(named("a"), 2..u64::MAX, false, HISTORY_LEVEL).is_err() && catalog.delete(1, Some(1)).is_err());
    assert_eq!(catalog.delete(1, None), Ok(InodeId(1)));
    assert_eq!(catalog.clone().add(named("a"), INDEX_TAG + 1..u64::MAX, false, HISTORY_LEVEL), Ok(INDEX_TAG + 3));
    catalog.forget(1);
    assert_eq!(catalog.add(named("a"), INDEX_TAG + 1..u64::MAX, false, HISTORY_LEVEL), Ok(INDEX_TAG + 2));
}

#[test]
fn an_older_snapshot_inherits_only_the_values_that_it_read_through_a_deleted_one() {
    let (mut catalog, mut versions) = (Catalog::default(), Versions::default());
    catalog.add(named("a"), 1..u64::MAX, false, HISTORY_LEVEL).unwrap();
    let [shared, own, brief] = [b"s", b"o", b"b"].map(|name| Item::new(FILE, Part::Xattr, name));
    versions.save(own.clone(), 1, Some("old".into()));
    versions.save(brief.clone(), 1, None);
    [&shared, &own, &brief].into_iter().for_each(|item| versions.save(item.clone(), 2, Some("new".into())));
    assert_eq!([2, 2].map(|budget| versions.merge(&catalog, 2, budget, |_| false)), [2, 1]);
    let left = [shared, own, brief].map(|item| versions.saved(&item, 1));
    assert_eq!(left, [Some(Some(Bytes::from("new"))), Some(Some(Bytes::from("old"))), None]);
}

#[test]
fn older_layers_cover_newer_ones_and_the_present() {
    let run = |chunk, length_bytes| Run { chunk: ChunkId(chunk), chunk_offset: 0, length_bytes };
    let (mut past, mut present) = (PastExtents::default(), Runs::default());
    present.insert((FILE, 0), run(9, 40));
    assert_eq!(past.save(FILE, 1..u64::MAX, 0, run(HOLE.0, 10)), Ok(0));
    assert_eq!(past.save(FILE, 1..u64::MAX, 0, run(7, 20)), Ok(10));
    assert_eq!(past.save(FILE, 2..u64::MAX, 0, run(8, 30)), Ok(30));
    let read = |id| {
        Vec::from_iter(
            past.read(&present, (FILE, id), 0..40, usize::MAX)
                .filter(|(_, run)| run.chunk != HOLE)
                .map(|(at, run)| (at, run.chunk.0)),
        )
    };
    assert_eq!([read(1), read(2)], [vec![(10, 7), (20, 8), (30, 9)], vec![(0, 8), (30, 9)]]);
}

/// The pieces are as long as possible, as in every release: copies store them.
#[test]
fn an_overlay_read_in_parts_shows_the_first_layer_at_each_byte() {
    for seed in 0..300 {
        let (mut random, mut runs, mut model) = (Random::new(seed), Runs::default(), std::collections::BTreeMap::new());
        let (count, range) = (random.below(9), random.below(50)..50 + random.below(200));
        for layer in 0..count {
            let (mut at, scale) = (random.below(100), 1 + random.below(40));
            while at < 200 {
                let length_bytes = 1 + u32::try_from(random.below(scale)).unwrap();
                let run = Run { chunk: ChunkId(1 + layer * 1000 + at), chunk_offset: 0, length_bytes };
                runs.insert((InodeId(layer), at), run);
                for byte in (at..run.end(at)).filter(|byte| range.contains(byte)) {
                    model.entry(byte).or_insert((run.chunk, byte - at));
                }
                at = run.end(at) + random.below(3) * random.below(scale);
            }
        }
        let model = Vec::from_iter(model);
        let pieces = model.chunk_by(|one, next| one.1.0 == next.1.0);
        let wanted = Vec::from_iter(pieces.map(|it| (it[0], it.len())));
        for steps_max in [0, 10, usize::MAX] {
            let (mut at, mut seen) = (range.start, Vec::new());
            while at < range.end {
                let mut part = Overlay::new((0..count).map(|layer| (&runs, InodeId(layer))), at..range.end, steps_max);
                seen.extend(
                    part.by_ref()
                        .map(|(at, it)| ((at, (it.chunk, u64::from(it.chunk_offset))), it.length_bytes as usize)),
                );
                assert!(part.reached() > at, "seed {seed}");
                at = part.reached();
            }
            assert_eq!(seen, wanted, "seed {seed}, {steps_max} steps");
        }
    }
}

#[test]
fn passing_filled_holes_skips_no_data() {
    for seed in 0..500 {
        let (mut random, mut runs) = (Random::new(seed), Runs::default());
        // Mostly holes of layer 1 over equal extents of layer 2.
        for block in 0..40 {
            for (layer, percent) in [(0, 5), (1, 90), (2, 90), (3, 5)] {
                let [shift, extra, is_data] = [(); 3].map(|()| random.below(10) == 0);
                let chunk = if layer == 1 && !is_data { HOLE } else { ChunkId(1 + layer) };
                if random.below(100) < percent {
                    let run = Run { chunk, chunk_offset: 0, length_bytes: 2 + u32::from(extra) };
                    runs.insert((InodeId(layer), 4 * block + u64::from(shift)), run);
                }
            }
        }
        let end = 100 + random.below(100);
        let read = |at, steps_max| Overlay::new((0..4).map(|layer| (&runs, InodeId(layer))), at..end, steps_max);
        let wanted = Vec::from_iter(read(0, usize::MAX).filter(|(_, run)| run.chunk != HOLE));
        for steps_max in [0, 10, usize::MAX] {
            let (mut at, mut seen) = (0, Vec::new());
            while at < end {
                let mut part = read(at, steps_max);
                seen.extend(std::iter::from_fn(|| part.next_data()));
                assert!(part.reached() > at && part.reached() <= end, "seed {seed}");
                at = part.reached();
            }
            assert_eq!(seen, wanted, "seed {seed}, {steps_max} steps");
        }
    }
}

#[test]
fn the_limit_of_snapshots_rises_with_the_feature_level() {
    let mut catalog = Catalog::default();
    for (level, limit) in [(HISTORY_LEVEL - 1, 4096), (HISTORY_LEVEL, 16_384)] {
        let refused = (catalog.count() + 1..20_000)
            .find(|id| catalog.add(named(&id.to_string()), *id..u64::MAX, false, level).is_err());
        assert_eq!(refused, Some(limit + 1));
    }
}
