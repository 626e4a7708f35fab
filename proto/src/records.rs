//! What tables and clones need to know about the records of the S3 gateway.

use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::Wire as _;
use crate::object::{Record, Settings};
use crate::snapshots::CLONE_PREFIX;

/// The field number of `Record.moved_ns`.
const MOVED_FIELD: u32 = 320;
/// That of `Record.version`.
const VERSION_FIELD: u32 = 2;

impl Record {
    /// An invalid record counts as an empty one.
    #[must_use]
    pub fn read(stored: bytes::Bytes) -> Self {
        Self::decode_shared(&stored).unwrap_or_default()
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> bytes::Bytes {
        self.encode_to_vec().into()
    }

    /// Sets `moved_ns` in a stored record; `None` if that is invalid. Other fields stay byte for byte, so every release gets the same result.
    #[must_use]
    pub fn with_move_time(stored: &[u8], moved_ns: i64) -> Option<Vec<u8>> {
        Self { moved_ns, ..Self::default() }.replace_field(MOVED_FIELD, stored)
    }

    /// The same for `version`.
    #[must_use]
    pub fn with_version(stored: &[u8], version: String) -> Option<Vec<u8>> {
        Self { version, ..Self::default() }.replace_field(VERSION_FIELD, stored)
    }

    fn replace_field(&self, replaced: u32, mut stored: &[u8]) -> Option<Vec<u8>> {
        let mut changed = Vec::new();
        while !stored.is_empty() {
            let field = stored;
            let (number, wire_type) = decode_key(&mut stored).ok()?;
            skip_field(wire_type, number, &mut stored, DecodeContext::default()).ok()?;
            if number != replaced {
                changed.extend_from_slice(&field[..field.len() - stored.len()]);
            }
        }
        changed.extend(self.encode_to_vec());
        Some(changed)
    }

    /// Whether S3 must not serve the entry that has this record and name: a `.s3`, wherever it is now, or an unfinished clone or restore.
    #[must_use]
    pub fn is_private(&self, name: &[u8]) -> bool {
        let session = name.strip_prefix(CLONE_PREFIX.as_bytes());
        self.settings.is_some()
            || self.is_restoring
            || session.is_some_and(|it| !it.is_empty() && it.iter().all(u8::is_ascii_digit))
    }
}

impl Settings {
    /// The settings of a bucket whose data returns to the time of these. It keeps its `present` ones, if it has any.
    /// Versioning returns if a failback or a restore has undone it: an unversioned bucket cannot serve or delete older versions.
    #[must_use]
    pub fn for_returning_versions(&self, present: Option<Self>) -> Self {
        let mut settings = present.unwrap_or_default();
        if settings.versioning() == crate::object::Versioning::Unversioned {
            settings.versioning = self.versioning;
        }
        settings.keeping_lock_of(self)
    }

    /// Object Lock cannot be disabled, and needs versioning.
    #[must_use]
    pub fn keeping_lock_of(mut self, other: &Self) -> Self {
        if self.object_lock.is_none() && other.object_lock.is_some() {
            (self.object_lock, self.versioning) = (other.object_lock, other.versioning);
        }
        self
    }

    /// The names of the settings that differ, for a message; `None` if all are equal.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Option<String> {
        let Self {
            versioning,
            is_sealed: _,
            object_lock,
            policy,
            cors,
            lifecycle,
            notification,
            tags,
            public_access_block,
            ownership,
            encryption,
        } = other.clone();
        let all = [
            ("policy", self.policy != policy),
            ("public access block", self.public_access_block != public_access_block),
            ("ownership controls", self.ownership != ownership),
            ("encryption configuration", self.encryption != encryption),
            ("versioning", self.versioning != versioning),
            ("Object Lock settings", self.object_lock != object_lock),
            ("CORS rules", self.cors != cors),
            ("lifecycle rules", self.lifecycle != lifecycle),
            ("notifications", self.notification != notification),
            ("tags", self.tags != tags),
        ];
        let names: Vec<_> = all.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}
