//! Finds the first change after an open that destroys a part of what the file held. A bucket with versioning keeps a version before
//! that change, and none before the others (decision 30). Pure.

/// By default, any change counts as the first: one version too many loses nothing.
#[derive(Debug)]
pub(crate) struct Edit {
    /// The size at the last open for writing, or 0 once a part of that was overwritten.
    former_bytes: u64,
    /// The dirty data includes the first overwrite.
    is_dirty: bool,
}

impl Default for Edit {
    fn default() -> Self {
        Self { former_bytes: u64::MAX, is_dirty: false }
    }
}

impl Edit {
    /// The file was opened for writing, or a change that may have been the first overwrite has failed.
    pub(crate) fn begin(&mut self, size_bytes: u64) {
        self.former_bytes = size_bytes;
    }

    /// Notes a change from this offset on, and returns whether it is the first overwrite.
    pub(super) fn overwrites(&mut self, offset: u64) -> bool {
        let is_first = offset < self.former_bytes;
        if is_first {
            self.former_bytes = 0;
        }
        is_first
    }

    pub(super) fn note_write(&mut self, offset: u64) {
        self.is_dirty |= self.overwrites(offset);
    }

    /// Whether a new generation has the first overwrite. The first that is frozen has the lowest offsets.
    pub(super) fn freeze(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }
}

#[cfg(test)]
mod tests {
    use super::Edit;

    #[test]
    fn only_the_first_write_into_the_former_content_is_flagged() {
        let mut edit = Edit::default();
        let mut flags = |size_bytes, offsets: [u64; 3]| {
            edit.begin(size_bytes);
            offsets.map(|offset| {
                edit.note_write(offset);
                edit.freeze()
            })
        };
        assert_eq!(flags(0, [0, 10, 0]), [false; 3]);
        assert_eq!(flags(20, [20, 19, 0]), [false, true, false]);
        assert_eq!(flags(30, [0, 0, 29]), [true, false, false]);
    }
}
