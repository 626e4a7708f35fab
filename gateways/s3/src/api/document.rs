//! The XML body of a request. Handlers read it from here, and not from their input, in which s3s [may have dropped parts](crate::xml).

use std::sync::Arc;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use s3s::xml::Deserialize;

use super::Context;
use crate::error::{Result, require};
use crate::{transfer, xml};

/// s3s 0.14 refuses references to U+10000 through U+FFFFF, which is how Python writes an emoji. So in the copy that s3s parses and
/// handlers ignore, a reference ends after four significant digits. The length stays the same.
#[derive(Clone, Copy)]
enum Shortener {
    Text,
    Ampersand,
    Digits(u8),
}

impl Shortener {
    fn pass(&mut self, byte: u8) -> u8 {
        let (next, passed) = match (*self, byte) {
            (_, b'&') => (Self::Ampersand, byte),
            (Self::Ampersand, b'#') | (Self::Digits(0), b'x' | b'0') => (Self::Digits(0), byte),
            (Self::Digits(4), _) if byte.is_ascii_hexdigit() => (Self::Text, b';'),
            (Self::Digits(count), _) if byte.is_ascii_hexdigit() => (Self::Digits(count + 1), byte),
            _ => (Self::Text, byte),
        };
        *self = next;
        passed
    }
}

struct Recording {
    body: Vec<u8>,
    shortener: Option<Shortener>,
}

/// Copies a body while s3s reads it. s3s limits its size.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Arc<Mutex<Option<Recording>>>);

impl Recorder {
    pub(super) fn start(&self, is_xml: bool) {
        *self.0.lock() = Some(Recording { body: Vec::new(), shortener: is_xml.then_some(Shortener::Text) });
    }

    /// Returns the data for s3s.
    pub(crate) fn record(&self, data: Bytes) -> Bytes {
        let mut state = self.0.lock();
        let Some(recording) = state.as_mut() else { return data };
        recording.body.extend_from_slice(&data);
        let Some(shortener) = &mut recording.shortener else { return data };
        data.iter().map(|byte| shortener.pass(*byte)).collect()
    }
}

impl Context<'_> {
    pub(super) fn take_body(&self) -> Result<Vec<u8>> {
        let body = self.admitted.recorder.0.lock().take().map(|it| it.body).unwrap_or_default();
        let is_intact = transfer::content_md5(&self.headers)?.is_none_or(|md5| md5[..] == Md5::digest(&body)[..]);
        require!(is_intact, BadDigest, "The Content-MD5 does not match the document.");
        Ok(body)
    }

    pub(super) fn take_document<T: for<'a> Deserialize<'a>>(&self) -> Result<T> {
        Ok(xml::document(&self.take_body()?)?)
    }
}
