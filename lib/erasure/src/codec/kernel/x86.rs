//! Kernels for AVX2 and SSSE3. A product is the sum of two look-ups in tables of 16 bytes, one for each half of the factor, and
//! a byte shuffle does a register's worth of look-ups at once. Each source is read once for up to four sums.

use std::arch::x86_64::{
    __m128i, __m256i, _mm_and_si128, _mm_loadu_si128, _mm_set1_epi8, _mm_shuffle_epi8, _mm_srli_epi64, _mm_xor_si128,
    _mm256_and_si256, _mm256_broadcastsi128_si256, _mm256_set1_epi8, _mm256_shuffle_epi8, _mm256_srli_epi64,
    _mm256_xor_si256,
};

use bytes::Bytes;
use reed_solomon_erasure::galois_8::mul;

use crate::codec::matrix::Row;

/// Sums computed in one pass. With two registers each, they leave half of the sixteen for the operands.
const ROWS_AT_ONCE: usize = 4;
/// Bytes of each shard that are done by whole steps of every kernel.
const STEP_BYTES: usize = 64;

/// Products of one coefficient with the low and with the high half of a byte.
type Tables = [[u8; 16]; 2];

/// An instruction set that this processor has: only [`Extension::detect`] makes one.
#[derive(Clone, Copy, Debug)]
pub(in crate::codec) struct Extension(Name);

#[derive(Clone, Copy, Debug)]
enum Name {
    Avx2,
    Ssse3,
}

impl Extension {
    /// The fastest first.
    pub(super) fn detect() -> impl Iterator<Item = Self> {
        let all = [(Name::Avx2, is_x86_feature_detected!("avx2")), (Name::Ssse3, is_x86_feature_detected!("ssse3"))];
        all.into_iter().filter_map(|(name, is_present)| is_present.then_some(Self(name)))
    }

    /// The sums up to the last multiple of [`STEP_BYTES`], with capacity for the rest.
    pub(super) fn multiply(self, rows: &[Row], sources: &[Bytes]) -> Vec<Vec<u8>> {
        let mut sums = Vec::with_capacity(rows.len());
        for rows in rows.chunks(ROWS_AT_ONCE) {
            match rows {
                [a] => sums.extend(self.pass([a], sources)),
                [a, b] => sums.extend(self.pass([a, b], sources)),
                [a, b, c] => sums.extend(self.pass([a, b, c], sources)),
                [a, b, c, d] => sums.extend(self.pass([a, b, c, d], sources)),
                _ => unreachable!("a chunk has one to four rows"),
            }
        }
        sums
    }

    fn pass<const N: usize>(self, rows: [&Row; N], sources: &[Bytes]) -> [Vec<u8>; N] {
        let length = sources.first().map_or(0, Bytes::len);
        assert!(sources.iter().all(|source| source.len() == length), "the sources have one length");
        let term = |(index, source): (usize, &Bytes)| (source.as_ptr(), rows.map(|row| tables(row[index])));
        let terms: Vec<_> = sources.iter().enumerate().map(term).collect();
        let mut sums = rows.map(|_| Vec::with_capacity(length));
        let (outputs, done) = (sums.each_mut().map(Vec::as_mut_ptr), length - length % STEP_BYTES);
        // SAFETY: the processor has the extension. Every source has `length` bytes and every sum that capacity, and the kernel
        // writes the first `done` bytes of each sum.
        unsafe {
            match self.0 {
                Name::Avx2 => with_avx2(&terms, outputs, done),
                Name::Ssse3 => with_ssse3(&terms, outputs, done),
            }
            sums.iter_mut().for_each(|sum| sum.set_len(done));
        }
        sums
    }
}

fn tables(coefficient: u8) -> Tables {
    const HALVES: [u8; 16] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];
    [0, 4].map(|shift| HALVES.map(|half| mul(coefficient, half << shift)))
}

#[inline]
fn load(table: &[u8; 16]) -> __m128i {
    // SAFETY: the table has 16 bytes, and every x86-64 processor has SSE2.
    unsafe { _mm_loadu_si128(table.as_ptr().cast()) }
}

/// Defines a kernel from the operations of one register width.
macro_rules! kernel {
    ($name:ident, $feature:literal, $vector:ty, $splat:ident, $widen:path, $and:ident, $xor:ident, $shift:ident, $shuffle:ident) => {
        /// # Safety
        /// The processor has the feature. `length` is a multiple of [`STEP_BYTES`]; every source can be read and every output
        /// written for that many bytes.
        #[target_feature(enable = $feature)]
        unsafe fn $name<const N: usize>(terms: &[(*const u8, [Tables; N])], outputs: [*mut u8; N], length: usize) {
            type Pair = [$vector; 2];
            let mask = $splat(0x0f);
            for at in (0..length).step_by(size_of::<Pair>()) {
                let mut sums: [Pair; N] = [[$splat(0); 2]; N];
                for (source, tables) in terms {
                    // SAFETY: the pair ends at or before `length`.
                    let [a, b] = unsafe { source.add(at).cast::<Pair>().read_unaligned() };
                    let (a_low, a_high) = ($and(a, mask), $and($shift::<4>(a), mask));
                    let (b_low, b_high) = ($and(b, mask), $and($shift::<4>(b), mask));
                    for ([a_sum, b_sum], [low, high]) in sums.iter_mut().zip(tables) {
                        let (low, high) = ($widen(load(low)), $widen(load(high)));
                        *a_sum = $xor(*a_sum, $xor($shuffle(low, a_low), $shuffle(high, a_high)));
                        *b_sum = $xor(*b_sum, $xor($shuffle(low, b_low), $shuffle(high, b_high)));
                    }
                }
                for (output, sum) in outputs.iter().zip(&sums) {
                    // SAFETY: the pair ends at or before `length`.
                    unsafe { output.add(at).cast::<Pair>().write_unaligned(*sum) };
                }
            }
        }
    };
}

kernel!(
    with_avx2,
    "avx2",
    __m256i,
    _mm256_set1_epi8,
    _mm256_broadcastsi128_si256,
    _mm256_and_si256,
    _mm256_xor_si256,
    _mm256_srli_epi64,
    _mm256_shuffle_epi8
);
kernel!(
    with_ssse3,
    "ssse3",
    __m128i,
    _mm_set1_epi8,
    std::convert::identity,
    _mm_and_si128,
    _mm_xor_si128,
    _mm_srli_epi64,
    _mm_shuffle_epi8
);
