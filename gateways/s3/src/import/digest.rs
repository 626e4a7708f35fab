//! Recomputes the ETag and the checksum of an object from its data. Pure.

use holdfast_proto::object::{Checksum, Record};
use hyper::HeaderMap;
use md5::{Digest as _, Md5};

use crate::checksum::{self, Hasher};
use crate::guard::header;

/// The checksum that a response states.
pub(super) fn stated_checksum(headers: &HeaderMap) -> Option<Checksum> {
    checksum::HEADERS.iter().find_map(|(algorithm, name)| {
        let text = header(headers, name)?;
        Some(Checksum {
            algorithm: (*algorithm).into(),
            value: base64_simd::STANDARD.decode_to_vec(text.split('-').next()?).ok()?.into(),
            is_composite: text.contains('-') || header(headers, "x-amz-checksum-type") == Some("COMPOSITE"),
        })
    })
}

pub(super) struct Digest {
    kind: Option<Checksum>,
    /// Of all data, unless the checksum is known to be composite.
    whole: Option<Hasher>,
    /// Of the current part.
    md5: Md5,
    hasher: Option<Hasher>,
    part_bytes: u64,
    /// Of the finished parts.
    md5s: Vec<[u8; 16]>,
    record: Record,
}

impl Digest {
    /// `part_sizes` is empty unless the object was uploaded in parts.
    pub(super) fn new(part_sizes: Vec<u64>, kind: Option<Checksum>) -> Self {
        Self {
            whole: kind.as_ref().filter(|it| !it.is_composite).map(|it| Hasher::new(it.algorithm())),
            hasher: kind.as_ref().filter(|_| !part_sizes.is_empty()).map(|it| Hasher::new(it.algorithm())),
            kind,
            md5: Md5::new(),
            part_bytes: 0,
            md5s: Vec::new(),
            record: Record { part_sizes, ..Record::default() },
        }
    }

    fn end_part(&mut self) {
        self.md5s.push(std::mem::take(&mut self.md5).finalize().into());
        self.part_bytes = 0;
        if let Some(kind) = self.kind.as_ref().filter(|_| self.hasher.is_some()) {
            self.record
                .part_checksums
                .extend(self.hasher.replace(Hasher::new(kind.algorithm())).map(|it| it.finish().value));
        }
    }

    pub(super) fn update(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let left_bytes = self.record.part_sizes.get(self.md5s.len()).unwrap_or(&u64::MAX) - self.part_bytes;
            let (piece, rest) = data.split_at(data.len().min(left_bytes.try_into().unwrap_or(usize::MAX)));
            self.md5.update(piece);
            self.hasher.iter_mut().chain(&mut self.whole).for_each(|hasher| hasher.update(piece));
            self.part_bytes += piece.len() as u64;
            data = rest;
            if !data.is_empty() {
                self.end_part();
            }
        }
    }

    /// A record with the ETag, the checksums and the parts.
    pub(super) fn finish(mut self) -> Record {
        while self.md5s.len() < self.record.part_sizes.len().max(1) {
            self.end_part();
        }
        let etag = match self.record.part_sizes.len() {
            0 => hex::encode(self.md5s[0]),
            count => format!("{}-{count}", hex::encode(Md5::digest(self.md5s.as_flattened()))),
        };
        // Garage does not mark a composite checksum.
        let whole = self.whole.map(Hasher::finish);
        let checksum = match self.kind.filter(|it| self.hasher.is_some() && whole.as_ref() != Some(it)) {
            Some(kind) => {
                let (kind, Record { part_checksums, part_sizes, .. }) =
                    (Checksum { is_composite: true, ..kind }, &self.record);
                Some(checksum::combine(&kind, part_checksums, part_sizes))
            }
            None => {
                self.record.part_checksums.clear();
                whole
            }
        };
        Record { etag, checksum, ..self.record }
    }
}
