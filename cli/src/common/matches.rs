//! Writes the entries that a walk finds, as lines or as a JSON array, while the walk goes on.

use std::cell::{Cell, RefCell};
use std::io::{self, IsTerminal as _};

use holdfast_volume::as_path;
use holdfast_volume::trees::Found;
use serde_json::{Value, json};

use super::output::{show_path, with_given_path};
use crate::stdio;

pub(crate) struct Matches {
    json: bool,
    on_terminal: bool,
    text: RefCell<Vec<u8>>,
    has_any: Cell<bool>,
}

impl Matches {
    pub(crate) fn new(json: bool) -> Self {
        Self { json, on_terminal: io::stdout().is_terminal(), text: RefCell::default(), has_any: false.into() }
    }

    /// `end` is the byte that ends a line.
    pub(crate) fn add(&self, found: Found<'_>, end: u8) {
        let mut text = self.text.borrow_mut();
        if self.json {
            text.push(if self.has_any.replace(true) { b',' } else { b'[' });
            return text.extend_from_slice(json_of(found).to_string().as_bytes());
        }
        let escaped = self.on_terminal.then(|| show_path(as_path(found.path)));
        text.extend_from_slice(escaped.as_ref().map_or(found.path, String::as_bytes));
        text.push(end);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.text.borrow().is_empty()
    }

    /// Fails with `BrokenPipe` if nobody reads any more.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let is_read = stdio::write(self.text.take()).map_err(io::Error::other)?;
        if is_read { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }

    pub(crate) fn finish(self) -> anyhow::Result<()> {
        let end = if self.has_any.get() { "]\n" } else { "[]\n" };
        stdio::write([&self.text.take()[..], if self.json { end.as_bytes() } else { b"" }].concat()).map(drop)
    }
}

/// Ends a walk without a message if nobody reads its output any more.
pub(crate) fn unless_unread(outcome: io::Result<()>) -> anyhow::Result<()> {
    Ok(outcome.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })?)
}

fn json_of(Found { path, entry, .. }: Found<'_>) -> Value {
    let facts = entry.listed.facts.clone().unwrap_or_default();
    let value = json!({
        "inode": entry.identity.1, "type": facts.type_letter(), "mode": facts.mode & 0o7777, "uid": facts.uid, "gid": facts.gid,
        "links": facts.links_count, "size_bytes": facts.size_bytes, "allocated_bytes": entry.listed.usage.map(|it| it.allocated_bytes),
        "atime_ns": facts.atime_ns, "mtime_ns": facts.mtime_ns, "ctime_ns": facts.ctime_ns, "used_ns": facts.used_ns,
        "class": Some(&facts.class).filter(|it| !it.is_empty()),
    });
    with_given_path(value, as_path(path))
}
