//! CRC32C of four pages at once.
//!
//! The instruction's result takes three cycles, so a single checksum leaves it idle. The library divides each buffer and joins the
//! parts, which is costly for 4 KiB. Pages need no joining, and the processor prefetches each of them separately.

use crate::limits::PAGE_BYTES;

pub(super) const LANES_COUNT: usize = 4;

pub(super) type Pages = [[u8; PAGE_BYTES as usize]; LANES_COUNT];

/// Continues each checksum over its page.
pub(super) fn append(checksums: [u32; LANES_COUNT], pages: &Pages) -> [u32; LANES_COUNT] {
    // With both of these extensions, the library handles 64 bytes in an instruction.
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("sse4.2")
        && !(is_x86_feature_detected!("vpclmulqdq") && is_x86_feature_detected!("avx512vl"))
    {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { interleaved(checksums, pages) };
    }
    std::array::from_fn(|lane| super::crc32c_append(checksums[lane], &pages[lane]))
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2")]
fn interleaved(checksums: [u32; LANES_COUNT], pages: &Pages) -> [u32; LANES_COUNT] {
    use std::arch::x86_64::_mm_crc32_u64;

    let [mut a, mut b, mut c, mut d] = checksums.map(|checksum| u64::from(!checksum));
    let word = |lane: usize, index: usize| u64::from_le_bytes(pages[lane].as_chunks::<8>().0[index]);
    for index in 0..PAGE_BYTES as usize / 8 {
        a = _mm_crc32_u64(a, word(0, index));
        b = _mm_crc32_u64(b, word(1, index));
        c = _mm_crc32_u64(c, word(2, index));
        d = _mm_crc32_u64(d, word(3, index));
    }
    [a, b, c, d].map(|state| !u32::try_from(state).expect("a CRC32C has 32 bits"))
}

#[cfg(target_arch = "x86_64")]
#[cfg(test)]
mod tests {
    use super::{LANES_COUNT, interleaved};
    use crate::checksum::crc32c_append;

    #[test]
    fn interleaved_checksums_are_those_of_the_library() {
        let (seeds, mut pages) = ([0, 1, 0x1234_5678, u32::MAX], [[0_u8; 4096]; LANES_COUNT]);
        crate::Random::new(1).fill(pages.as_flattened_mut());
        assert!(is_x86_feature_detected!("sse4.2"));
        // SAFETY: the processor has SSE 4.2.
        let checksums = unsafe { interleaved(seeds, &pages) };
        assert_eq!(checksums, [0, 1, 2, 3].map(|lane| crc32c_append(seeds[lane], &pages[lane])));
    }
}
