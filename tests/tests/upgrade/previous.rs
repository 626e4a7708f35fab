//! The binary of the previous release.

use holdfast_tests::Run;
use holdfast_tests::wait::seconds;
use std::path::{Path, PathBuf};

/// Names the binary, instead of having it built.
const BINARY_VARIABLE: &str = "HOLDFAST_PREVIOUS_BIN";
const COMMIT: &str = "0c5b4da78a15cf00cc902555251db75247b6181b";

/// Extracts the commit and builds it. Both stay for the next run. A tree gets its name only when it is complete.
const BUILD: &str = r#"
if [ ! -d "$PLACE/tree" ]; then
    mkdir -p "$PLACE/partial"
    git archive "$COMMIT" | tar -x -C "$PLACE/partial"
    mv "$PLACE/partial" "$PLACE/tree"
fi
cd "$PLACE/tree"
CARGO_TARGET_DIR="$PLACE/target" "${CARGO:-cargo}" build --release --locked --quiet --package holdfast
"#;

/// The binary that the environment names, or else one built from git history.
pub(super) fn binary() -> PathBuf {
    if let Some(named) = std::env::var_os(BINARY_VARIABLE) {
        return named.into();
    }
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join(COMMIT);
    Run::shell(BUILD).within(repository).env("PLACE", &place).env("COMMIT", COMMIT).limit(seconds(1800)).ok();
    place.join("target/release/holdfast")
}
