//! The position of a sweep, as `Sweep.after` stores it. No key is empty or contains NUL. Pure.

/// The last item that was visited. The variants are in the order of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position<'a> {
    /// A name in `.s3/parts`; empty at the start.
    Parts(&'a str),
    /// A key and an upload's ID.
    Uploads(&'a str, &'a str),
    /// A key.
    Versions(&'a str),
}

impl<'a> Position<'a> {
    pub(super) fn decode(after: &'a str) -> Self {
        match after.split_once('\0') {
            Some(("", name)) => Self::Parts(name),
            Some((key, id)) => Self::Uploads(key, id),
            None if after.is_empty() => Self::Parts(""),
            None => Self::Versions(after),
        }
    }

    pub(super) fn encode(self) -> String {
        match self {
            Self::Parts(name) => format!("\0{name}"),
            Self::Uploads(key, id) => format!("{key}\0{id}"),
            Self::Versions(key) => key.to_owned(),
        }
    }

    pub(super) fn stage(self) -> &'static str {
        match self {
            Self::Parts(_) => "directories of parts",
            Self::Uploads(..) => "uploads",
            Self::Versions(_) => "versions",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stages_cannot_be_confused() {
        for position in [Position::Parts("a/"), Position::Uploads("a/", "a"), Position::Versions("a/")] {
            assert_eq!(Position::decode(&position.encode()), position);
        }
        assert_eq!(Position::decode(""), Position::Parts(""));
    }
}
