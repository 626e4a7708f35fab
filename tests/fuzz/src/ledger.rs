//! The ledger of a mount, which a crashing process may have overwritten.

use holdfast_client::handover::Ledger;

/// The bytes are its words. If it is accepted, writing its records again gives the same slots.
pub(crate) fn run(bytes: &[u8]) {
    let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    if let Some(rewritten) = Ledger::rewrite(&words) {
        assert_eq!(occupied_slots(&rewritten), occupied_slots(&words));
    }
}

fn occupied_slots(words: &[u64]) -> Vec<&[u64]> {
    let used = words[8..].chunks_exact(4).zip(0..words[1]);
    let mut slots: Vec<_> = used.map(|(slot, _)| slot).filter(|slot| slot[0] != 0).collect();
    slots.sort_unstable();
    slots
}
