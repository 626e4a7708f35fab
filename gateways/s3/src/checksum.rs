//! The additional checksums of S3: their names, and how they are computed and combined.

use base64_simd::STANDARD;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use holdfast_proto::object::{Algorithm, Checksum, Record};
use hyper::HeaderMap;
use s3s::checksum::ChecksumHasher;
use s3s::{dto, s3_error};

use crate::error::{Result, require};

/// In the order of their numbers.
pub(crate) const HEADERS: [(Algorithm, &str); 5] = [
    (Algorithm::Crc32, "x-amz-checksum-crc32"),
    (Algorithm::Crc32c, "x-amz-checksum-crc32c"),
    (Algorithm::Crc64nvme, "x-amz-checksum-crc64nvme"),
    (Algorithm::Sha1, "x-amz-checksum-sha1"),
    (Algorithm::Sha256, "x-amz-checksum-sha256"),
];

/// The five checksum fields of an s3s structure, in the order of [`HEADERS`].
macro_rules! fields {
    ($of:expr) => {
        [
            &mut $of.checksum_crc32,
            &mut $of.checksum_crc32c,
            &mut $of.checksum_crc64nvme,
            &mut $of.checksum_sha1,
            &mut $of.checksum_sha256,
        ]
    };
}

/// An s3s structure with the checksum of a record.
macro_rules! with_checksum {
    ($record:expr, $output:expr) => {{
        let mut output = $output;
        if let Some((algorithm, text)) = $crate::checksum::text_of($record) {
            *$crate::checksum::fields!(output)[algorithm as usize] = Some(text);
        }
        output
    }};
}
pub(crate) use {fields, with_checksum};

pub(crate) fn text_of(record: &Record) -> Option<(Algorithm, String)> {
    let checksum = record.checksum.as_ref()?;
    let suffix = if checksum.is_composite { format!("-{}", record.part_sizes.len()) } else { String::new() };
    Some((checksum.algorithm(), STANDARD.encode_to_string(&checksum.value) + &suffix))
}

pub(crate) fn type_of(record: &Record) -> Option<dto::ChecksumType> {
    record
        .checksum
        .as_ref()
        .map(|it| dto::ChecksumType::from_static(if it.is_composite { "COMPOSITE" } else { "FULL_OBJECT" }))
}

pub(crate) fn algorithm_of(record: &Record) -> Option<dto::ChecksumAlgorithm> {
    record.checksum.as_ref().map(|it| dto::ChecksumAlgorithm::from_static(it.algorithm().as_str_name()))
}

/// The algorithm that a request names, or for which it has or announces a value.
pub(crate) fn requested(headers: &HeaderMap) -> Result<Option<Algorithm>> {
    let mut all: Vec<_> =
        HEADERS.iter().filter(|(_, name)| headers.contains_key(*name)).map(|(algorithm, _)| *algorithm).collect();
    for value in ["x-amz-trailer", "x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm"]
        .iter()
        .flat_map(|name| headers.get_all(*name))
    {
        let name = value.to_str().unwrap_or_default().to_ascii_uppercase();
        let algorithm = Algorithm::from_str_name(name.trim_start_matches("X-AMZ-CHECKSUM-"));
        all.push(algorithm.ok_or_else(|| s3_error!(NotImplemented, "This checksum algorithm is not supported."))?);
    }
    all.dedup();
    require!(all.len() <= 1, InvalidRequest, "A request can have only one checksum algorithm.");
    Ok(all.pop())
}

/// Compares a record's checksum with the value in these headers. False if they have none.
pub(crate) fn verify(record: &Record, headers: &HeaderMap) -> Result<bool> {
    let Some((algorithm, text)) = text_of(record) else { return Ok(false) };
    let Some(given) = headers.get(HEADERS[algorithm as usize].1) else { return Ok(false) };
    let is_equal = *given == text || text.split_once('-').is_some_and(|(value, _)| given == value);
    require!(is_equal, BadDigest, "The {} checksum does not match the data.", algorithm.as_str_name());
    Ok(true)
}

/// Whether this header states the checksum of an empty body.
pub(crate) fn is_of_nothing(name: &str, value: &str) -> bool {
    HEADERS.iter().any(|(algorithm, it)| {
        *it == name && STANDARD.encode_to_string(Hasher::new(*algorithm).finish().value) == value
    })
}

pub(crate) struct Hasher(Algorithm, Box<ChecksumHasher>);

impl Hasher {
    pub(crate) fn new(algorithm: Algorithm) -> Self {
        let mut inner = Box::<ChecksumHasher>::default();
        match algorithm {
            Algorithm::Crc32 => inner.crc32 = Some(Default::default()),
            Algorithm::Crc32c => inner.crc32c = Some(Default::default()),
            Algorithm::Crc64nvme => inner.crc64nvme = Some(Default::default()),
            Algorithm::Sha1 => inner.sha1 = Some(Default::default()),
            Algorithm::Sha256 => inner.sha256 = Some(Default::default()),
        }
        Self(algorithm, inner)
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        self.1.update(data);
    }

    pub(crate) fn finish(self) -> Checksum {
        let mut all = self.1.finalize();
        let text = fields!(all)[self.0 as usize].take().expect("it was enabled");
        Checksum {
            algorithm: self.0.into(),
            value: STANDARD.decode_to_vec(text).expect("s3s has encoded it").into(),
            is_composite: false,
        }
    }
}

/// The CRC and its length in bytes. Only a CRC of a whole object can be computed from those of its parts.
pub(crate) fn crc_of(algorithm: Algorithm) -> Option<(CrcAlgorithm, usize)> {
    match algorithm {
        Algorithm::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
        Algorithm::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
        Algorithm::Crc64nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
        Algorithm::Sha1 | Algorithm::Sha256 => None,
    }
}

/// The checksum of a multipart object, of the algorithm and type that `kind` has.
pub(crate) fn combine(kind: &Checksum, parts: &[Bytes], sizes: &[u64]) -> Checksum {
    let Some((crc, length)) = crc_of(kind.algorithm()).filter(|_| !kind.is_composite) else {
        let mut hasher = Hasher::new(kind.algorithm());
        hasher.update(&parts.concat());
        return Checksum { is_composite: true, ..hasher.finish() };
    };
    let values = parts.iter().map(|part| part.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)));
    let whole = values.zip(sizes).fold(0, |whole, (value, size)| crc_fast::checksum_combine(crc, whole, value, *size));
    Checksum { value: Bytes::copy_from_slice(&whole.to_be_bytes()[8 - length..]), ..*kind }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combined_crcs_equal_that_of_the_whole() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64nvme] {
            let [whole, parts @ ..] = ["123456789", "12", "3456789", ""].map(|text| {
                let mut hasher = Hasher::new(algorithm);
                hasher.update(text.as_bytes());
                hasher.finish()
            });
            assert_eq!(combine(&whole, &parts.map(|part| part.value), &[2, 7, 0]), whole);
        }
    }
}
