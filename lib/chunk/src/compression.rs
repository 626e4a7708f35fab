//! Compression of single frames, which skips data that does not shrink.

use std::cell::RefCell;

use holdfast_proto::storage::Compression;

/// The default of the zstd command.
const ZSTD_LEVEL: i32 = 3;
/// A frame is stored compressed if that saves this fraction of it.
const SAVING_DIVISOR: usize = 16;
/// After a frame that did not shrink, this many are skipped if they look random. Only an attempt finds repeated random data.
const SKIPPED_FRAMES_MAX: u32 = 31;
const SAMPLES: usize = 16;
const SAMPLE_BYTES: usize = 32;

thread_local! {
    // Creating a context costs more than a small frame does. No frame depends on an earlier one.
    static ZSTD_COMPRESSOR: RefCell<Option<zstd::bulk::Compressor<'static>>> =
        RefCell::new(zstd::bulk::Compressor::new(ZSTD_LEVEL).ok());
    static ZSTD_DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// Compresses the frames of one chunk in order.
pub(crate) struct Compressor {
    compression: Compression,
    skippable_count: u32,
}

impl Compressor {
    pub(crate) fn new(compression: Compression) -> Self {
        Self { compression, skippable_count: 0 }
    }

    /// `None` if the frame should be stored as it is.
    pub(crate) fn compress(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        if self.skippable_count > 0 && looks_random(frame) {
            self.skippable_count -= 1;
            return None;
        }
        let output = match self.compression {
            Compression::Zstd => ZSTD_COMPRESSOR.with_borrow_mut(|zstd| zstd.as_mut()?.compress(frame).ok())?,
            Compression::Lz4 => lz4_flex::block::compress(frame),
            Compression::Inherit | Compression::None => return None,
        };
        let has_shrunk = output.len() < frame.len() - frame.len() / SAVING_DIVISOR;
        self.skippable_count = if has_shrunk { 0 } else { SKIPPED_FRAMES_MAX };
        has_shrunk.then_some(output)
    }
}

/// Counts the pairs of equal bytes in a sample. In random data, one pair in 256 is equal.
fn looks_random(frame: &[u8]) -> bool {
    let (mut counts, mut sampled, mut equal_pairs) = ([0_u32; 256], 0, 0);
    for byte in frame.chunks(frame.len().div_ceil(SAMPLES).max(1)).flat_map(|part| part.iter().take(SAMPLE_BYTES)) {
        equal_pairs += counts[usize::from(*byte)];
        counts[usize::from(*byte)] += 1;
        sampled += 1;
    }
    equal_pairs * 200 < sampled * sampled / 2
}

/// `None` unless the input yields exactly `plain_bytes`.
pub(crate) fn decompress(compression: Compression, input: &[u8], plain_bytes: usize) -> Option<Vec<u8>> {
    let output = match compression {
        Compression::Zstd => ZSTD_DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(input, plain_bytes).ok()),
        Compression::Lz4 => lz4_flex::block::decompress(input, plain_bytes).ok(),
        Compression::Inherit | Compression::None => None,
    };
    output.filter(|output| output.len() == plain_bytes)
}
