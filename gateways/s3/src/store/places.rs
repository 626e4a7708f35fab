//! The places at which a key's current version can be: its plain path, and an escaped path in each directory of that. Pure.

use holdfast_proto::bucket;
use holdfast_proto::meta::{KeyPage, Kind};

use super::entry::{Entry, Path, Places};
use crate::error::{Result, require};
use crate::key;

impl Places {
    /// The path of the current version, or else one without an object. `page` answers a `Resolve` of this key and these names.
    pub(super) fn locate(key: &str, mut names: Vec<String>, page: KeyPage) -> Result<Path> {
        let mut found: Vec<_> = page.entries.into_iter().map(Entry::from).collect();
        let mut escaped = vec![Vec::new(); names.len() + 1];
        for it in page.escaped.iter().rev() {
            let entries = found.split_off(found.len().saturating_sub(it.entries_count as usize));
            if let Some(slot) = escaped.get_mut(it.depth as usize) {
                *slot = entries;
            }
        }
        let private = found.iter().skip(1).zip(&names).position(|(it, name)| it.record.is_private(name.as_bytes()));
        if let Some(depth) = private {
            names.truncate(depth);
            found.truncate(depth + 1);
        }
        escaped.truncate(found.iter().take(key::depth(key) + 1).filter(|it| it.is_directory()).count());
        let plain = Path { key: key.to_owned(), names, found, places: None };
        let places = Self { plain, escaped, can_escape: page.can_escape };
        let current = places.occupied().next();
        require!(
            private.is_none() || current.is_some(),
            AccessDenied,
            "The key is in a copy of .s3, or in an unfinished clone or restore."
        );
        let path = current.unwrap_or_else(|| if places.fits_plain() { places.plain.clone() } else { places.escape() });
        Ok(Path { places: Some(Box::new(places)), ..path })
    }

    /// How many of the key's leading names are directories, or can be created as such.
    fn depth(&self) -> usize {
        let Path { key, names, found, .. } = &self.plain;
        let fits = |index: &usize| found.get(index + 1).map_or(!key::is_reserved(&names[*index]), Entry::is_directory);
        (0..names.len().min(key::depth(key))).take_while(fits).count()
    }

    /// Whether the key is a possible path. Its last name may still be taken by something that is not a file.
    pub(super) fn fits_plain(&self) -> bool {
        let (plain, depth) = (&self.plain, key::depth(&self.plain.key));
        self.depth() == depth
            && plain.names.len() == depth + usize::from(!plain.key.ends_with('/'))
            && (plain.target().is_some() || !key::is_reserved(plain.name()))
    }

    /// The escaped path for a new version. It is as deep as possible, so that the quotas and snapshots of its prefix cover it.
    pub(super) fn escape(&self) -> Path {
        self.escaped_at(self.depth())
    }

    fn escaped_at(&self, depth: usize) -> Path {
        let Path { key, names, found, .. } = &self.plain;
        Path {
            key: key.clone(),
            names: names.iter().take(depth).cloned().chain(bucket::escaped_names(key, depth)).collect(),
            found: found.iter().take(depth + 1).chain(self.escaped.get(depth).into_iter().flatten()).cloned().collect(),
            places: None,
        }
    }

    /// The paths that have an object, in the order of precedence that listings use too.
    fn occupied(&self) -> impl Iterator<Item = Path> {
        let has_object = |path: &Path| path.target().is_some_and(|it| it.is_object(&path.key));
        let plain = (self.fits_plain() && has_object(&self.plain)).then(|| self.plain.clone());
        let (file, folder) = if self.plain.key.ends_with('/') { (None, plain) } else { (plain, None) };
        let escaped = (0..self.escaped.len())
            .rev()
            .filter(move |depth| self.escaped[*depth].last().is_some_and(|it| it.attr.kind() == Kind::File))
            .map(move |depth| self.escaped_at(depth));
        file.into_iter().chain(escaped.filter(has_object)).chain(folder)
    }
}

impl Path {
    /// Further objects of this key. A mount or an older gateway can create a file without seeing that its key is stored escaped.
    pub(super) fn hidden(&self) -> Vec<Self> {
        let places = self.places.as_deref().filter(|it| it.escaped.iter().any(|entries| !entries.is_empty()));
        places.map(|it| it.occupied().skip(1).collect()).unwrap_or_default()
    }

    /// The entries from whose last directory a new object inherits.
    pub(super) fn ancestors(&self) -> &[Entry] {
        self.places.as_deref().map_or(&self.found[..], |it| &it.plain.found[..it.escaped.len()])
    }

    /// The path that the key spells, as far as it is one.
    pub(super) fn plain(&self) -> &Self {
        self.places.as_deref().map_or(self, |it| &it.plain)
    }

    pub(super) fn is_escaped(&self) -> bool {
        self.names.iter().any(|name| name == bucket::ESCAPED)
    }
}
