//! Files of the repository, each read and parsed once for all the lints.

use crate::outline::Outline;
use anyhow::{Context, Result, anyhow};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// One file. Its name is its path from the repository's root.
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) text: String,
    /// Empty unless the file is Rust.
    pub(crate) outline: Outline,
}

impl Source {
    /// Fails if a Rust file has a syntax error.
    pub(crate) fn new(name: &str, text: &str) -> Result<Self> {
        let outline = if name.ends_with(".rs") { Outline::of(text) } else { Ok(Outline::default()) };
        let outline = outline.map_err(|error| anyhow!("{name}:{}: {error}", error.span().start().line))?;
        Ok(Self { name: name.to_owned(), text: text.to_owned(), outline })
    }

    /// Reads the file at a path below `root`.
    pub(crate) fn read(root: &Path, path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::new(&path.strip_prefix(root).unwrap_or(path).to_string_lossy(), &text)
    }
}

/// All Rust files below `root`, sorted by name.
pub(crate) fn all(root: &Path) -> Result<Vec<Source>> {
    files(root)?.iter().filter(|path| has_extension(path, "rs")).map(|path| Source::read(root, path)).collect()
}

/// All shell scripts below `root`, recognized by their extension or their first line.
pub(crate) fn scripts(root: &Path) -> Result<Vec<PathBuf>> {
    let has_shebang = |path: &Path| {
        let mut start = [0; 64];
        let length = File::open(path).and_then(|mut file| file.read(&mut start)).unwrap_or(0);
        let start = String::from_utf8_lossy(&start[..length]);
        let interpreter = start.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
        interpreter.split([' ', '/']).any(|word| matches!(word, "sh" | "bash" | "dash"))
    };
    Ok(files(root)?.into_iter().filter(|path| has_extension(path, "sh") || has_shebang(path)).collect())
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}

/// Files below a directory, without build output and hidden directories other than CI's.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_file() {
            found.push(path);
        } else if path.is_dir()
            && !matches!(&*name, "target" | "node_modules")
            && (name == ".ci" || !name.starts_with('.'))
        {
            found.extend(files(&path)?);
        }
    }
    found.sort_unstable();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_found_by_extension_and_by_first_line() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let scripts = scripts(root).unwrap();
        for script in [".ci/run", "deploy/debian/postinst", "tests/e2e/suites/semantics/torture/fsx.sh"] {
            assert!(scripts.contains(&root.join(script)), "{script} is not in {scripts:?}");
        }
        assert!(!scripts.iter().any(|path| has_extension(path, "rs")));
    }

    #[test]
    fn a_syntax_error_is_reported_with_its_file_and_line() {
        let error = Source::new("a.rs", "fn f() {}\nlet x = 1;").err().unwrap().to_string();
        assert!(error.starts_with("a.rs:2: "), "{error}");
    }
}
