//! The names that programs use: short ones, or with the feature `edges` the longest ones, in every range of bytes.
//!
//! Tables store some bytes of a key as two, so names of one length differ in size.

use std::ops::RangeInclusive;

use holdfast_common::Random;
use holdfast_common::limits::NAME_BYTES_MAX;

use crate::scenario::{Feature, Scenario};

pub(crate) type Name = &'static [u8];

const CJK: &str = "文";
/// Control characters, printable ASCII, both sides of DEL, all that is not ASCII, the highest byte, and everything.
const RANGES: [RangeInclusive<u8>; 7] = [1..=31, 32..=126, 126..=128, 127..=127, 128..=255, 255..=255, 1..=255];

static NAMES: [[u8; NAME_BYTES_MAX]; 5] =
    [longest(CJK.as_bytes()), longest(&[0xff]), longest(&[1]), longest(b"~"), longest(&[0x7f])];
static FILES: [[u8; NAME_BYTES_MAX]; 4] = [longest(&[0x80]), longest(b" "), longest(&[0xfe]), longest(&[0xff, 1])];

const fn longest(pattern: &[u8]) -> [u8; NAME_BYTES_MAX] {
    let (mut name, mut at) = ([0; NAME_BYTES_MAX], 0);
    while at < NAME_BYTES_MAX {
        name[at] = pattern[at % pattern.len()];
        at += 1;
    }
    name
}

impl Scenario {
    /// The names that all clients create, rename and remove.
    pub(crate) fn shared_names(self) -> [Name; 5] {
        if self.has(Feature::Edges) { NAMES.each_ref().map(|it| &it[..]) } else { [b"a", b"b", b"c", b"d", b"e"] }
    }

    /// The names of the files that hold data.
    pub(crate) fn file_names(self) -> [Name; 4] {
        let short: [Name; 4] = [b"file0", b"file1", b"file2", b"file3"];
        if self.has(Feature::Edges) { FILES.each_ref().map(|it| &it[..]) } else { short }
    }

    /// The name of a snapshot, which must be text.
    pub(crate) fn snapshot_name(self, number: u32) -> String {
        if self.has(Feature::Edges) { format!("{number:06}{}", CJK.repeat(83)) } else { format!("s{number}") }
    }
}

/// Bytes of one range, without NUL and `/`.
pub(crate) fn in_one_range(random: &mut Random, length: usize) -> Vec<u8> {
    let bytes: Vec<u8> = RANGES[random.index(RANGES.len())].clone().filter(|byte| *byte != b'/').collect();
    (0..length).map(|_| bytes[random.index(bytes.len())]).collect()
}

/// A longest name that begins with `prefix`, and that ends with a number to make it unique.
pub(crate) fn longest_name(random: &mut Random, prefix: &str, number: u32) -> Vec<u8> {
    let digits = number.to_be_bytes().into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let suffix: Vec<u8> = digits.map(|digit| 0xf0 | digit).collect();
    let middle = in_one_range(random, NAME_BYTES_MAX - prefix.len() - suffix.len());
    [prefix.as_bytes(), &middle, &suffix].concat()
}
