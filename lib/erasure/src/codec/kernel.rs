//! Multiplies a matrix over GF(2^8) with shards, using the best instructions that the processor has at run time.

#[cfg(target_arch = "x86_64")]
mod x86;

use bytes::Bytes;
use reed_solomon_erasure::galois_8::mul_slice_xor;

use super::matrix::Row;

/// Bytes of every shard that the portable kernel works on at once, so that a wide stripe stays in the second-level cache.
const BLOCK_BYTES: usize = 16 << 10;

/// An implementation that this processor can run. All give the same bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kernel {
    /// The library's: NEON on arm64, table look-ups elsewhere.
    Portable,
    #[cfg(target_arch = "x86_64")]
    X86(x86::Extension),
}

impl Kernel {
    /// The fastest first.
    fn available() -> impl Iterator<Item = Self> {
        #[cfg(target_arch = "x86_64")]
        let vectorized = x86::Extension::detect().map(Self::X86);
        #[cfg(not(target_arch = "x86_64"))]
        let vectorized = std::iter::empty();
        vectorized.chain([Self::Portable])
    }

    pub(super) fn best() -> Self {
        Self::available().next().unwrap_or(Self::Portable)
    }

    /// For each row, the sum of the sources times the row's coefficients.
    ///
    /// # Panics
    /// If the sources differ in length, or a row has not one coefficient for each.
    pub(super) fn multiply(self, rows: &[Row], sources: &[Bytes]) -> Vec<Vec<u8>> {
        let length = sources.first().map_or(0, Bytes::len);
        let mut sums = match self {
            Self::Portable => vec![Vec::new(); rows.len()],
            #[cfg(target_arch = "x86_64")]
            Self::X86(extension) => extension.multiply(rows, sources),
        };
        // A vectorized kernel leaves what does not fill its registers.
        let done = sums.first().map_or(length, Vec::len);
        sums.iter_mut().for_each(|sum| sum.resize(length, 0));
        for start in (done..length).step_by(BLOCK_BYTES) {
            let block = start..length.min(start + BLOCK_BYTES);
            for (row, sum) in rows.iter().zip(&mut sums) {
                for (coefficient, source) in row.iter().zip(sources) {
                    mul_slice_xor(*coefficient, &source[block.clone()], &mut sum[block.clone()]);
                }
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use holdfast_common::Random;
    use reed_solomon_erasure::galois_8::{ReedSolomon, mul};

    use super::super::codec;
    use super::*;

    /// Sources at odd addresses.
    fn sources(random: &mut Random, count: usize, length: usize) -> Vec<Bytes> {
        let mut source = || (0..=length).map(|_| random.bits().to_le_bytes()[0]).collect::<Bytes>().slice(1..);
        (0..count).map(|_| source()).collect()
    }

    #[test]
    fn every_kernel_computes_the_parity_of_the_library() {
        let random = &mut Random::new(1);
        for (d, m) in [(2, 1), (4, 2), (5, 3), (8, 4), (16, 4), (6, 5), (20, 12), (16, 22), (31, 1), (63, 1)] {
            for length in [1, 15, 31, 32, 63, 64, 65, 200, 4096, 3 * BLOCK_BYTES + 100] {
                let data = sources(random, d.into(), length);
                let mut parity = vec![vec![0; length]; m.into()];
                ReedSolomon::new(d.into(), m.into()).unwrap().encode_sep(&data, &mut parity).unwrap();
                for kernel in Kernel::available() {
                    assert!(kernel.multiply(&codec(d, m).parity_rows, &data) == parity, "{kernel:?} {d}+{m} {length}");
                }
            }
        }
    }

    #[test]
    fn every_kernel_knows_every_product() {
        let rows: Vec<Row> = (0..=255).map(|coefficient| vec![coefficient]).collect();
        let products: Vec<Vec<u8>> = (0..=255).map(|a| (0..=255).map(|b| mul(a, b)).collect()).collect();
        for kernel in Kernel::available() {
            assert!(kernel.multiply(&rows, &[(0..=255).collect()]) == products, "{kernel:?}");
        }
    }
}
