//! Where the tests find the files of the repository.

use std::path::{Path, PathBuf};

/// The root of the repository in which the tests were built.
#[must_use]
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is two levels below the root")
}

/// The directory of the suites, which has a folder for each area.
#[must_use]
pub fn suites() -> PathBuf {
    repository().join("tests/e2e/suites")
}

/// The folder of the suite that contains a module, whose path starts with `e2e::AREA::SUITE`.
#[must_use]
pub fn folder_of(module: &str) -> PathBuf {
    module.split("::").skip(1).take(2).fold(suites(), |folder, name| folder.join(name))
}

/// The folder of the calling suite, which holds its scripts: `gateways/s3/` for `gateways/s3.rs` and its submodules.
#[macro_export]
macro_rules! suite_folder {
    () => {
        $crate::paths::folder_of(module_path!())
    };
}
