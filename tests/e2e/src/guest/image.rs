//! The root file system of a guest: a tree of links to this machine's files, packed as an initramfs.

use crate::command::Run;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// All methods panic if a file is missing or cannot be written.
pub(super) struct Image {
    root: PathBuf,
}

impl Image {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    fn place(&self, path: &Path) -> PathBuf {
        let place = self.root.join(path.strip_prefix("/").unwrap_or(path));
        fs::create_dir_all(place.parent().unwrap_or(&self.root)).expect("the image's directory can be written");
        place
    }

    /// Adds a file or a tree, unless the image has that path.
    pub(super) fn add(&self, source: &Path, path: &Path) {
        let (source, place) = (source.canonicalize().expect("the file exists"), self.place(path));
        if !place.exists() {
            symlink(source, place).expect("the image's directory can be written");
        }
    }

    /// Adds an executable text file.
    pub(super) fn write(&self, path: &str, text: &str) {
        let place = self.place(Path::new(path));
        let written = fs::write(&place, text).and_then(|()| fs::set_permissions(&place, Permissions::from_mode(0o755)));
        written.expect("the image's directory can be written");
    }

    /// Adds a program to /bin, and its shared libraries.
    pub(super) fn add_program(&self, program: &Path, name: &str) {
        self.add(program, &Path::new("/bin").join(name));
        // It fails for a static program, which needs none.
        let libraries = Run::new("ldd").arg(program).end().stdout;
        for library in libraries.split_whitespace().filter(|word| word.starts_with('/')).map(Path::new) {
            self.add(library, library);
        }
    }

    /// The same for a program of the system, or one that `cargo install` has installed.
    pub(super) fn add_installed(&self, name: &str) {
        let home = || std::env::home_dir().unwrap_or_default().join(".cargo");
        let cargo = std::env::var_os("CARGO_HOME").map_or_else(home, PathBuf::from);
        let places = [Path::new("/usr"), Path::new("/"), &cargo].map(|prefix| prefix.join("bin").join(name));
        let program = places.iter().find(|place| place.is_file());
        self.add_program(program.unwrap_or_else(|| panic!("the guest needs the program {name}")), name);
    }

    pub(super) fn pack(&self, initramfs: &Path) {
        let pack = r#"find -L . | cpio --create --format=newc --dereference --quiet > "$TARGET""#;
        Run::shell(pack).env("TARGET", initramfs).within(&self.root).ok();
    }
}
