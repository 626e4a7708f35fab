//! Modules that decide and do nothing else (D11), and the words that they must not name: a simulation that steps them
//! sees the same run each time.

use crate::source::Source;

/// Words that mean I/O, waiting, a clock, a thread, randomness, or an order that differs from run to run.
const FORBIDDEN: [&str; 15] = [
    "tokio",
    "tonic::",
    "async",
    "std::fs",
    "std::net::Tcp",
    "std::env",
    "Instant",
    "SystemTime",
    "thread::",
    "LazyLock",
    "random_bytes",
    "rand::",
    "RandomState",
    "HashMap",
    "HashSet",
];

/// Forbidden words that count only when they stand alone. The others count in any part of a path.
const KEYWORDS: [&str; 2] = ["async", "static"];

/// Modules with their children, and what is forbidden in them besides.
struct Room {
    modules: &'static [&'static str],
    also: &'static [&'static str],
}

const ROOMS: &[Room] = &[
    Room {
        modules: &["lib/client/src/core", "proto/src/advisory_locks", "gateways/nbd/src/protocol"],
        also: &["Mutex"],
    },
    Room {
        modules: &[
            "lib/consensus/src/core",
            "lib/consensus/src/turn",
            "lib/consensus/src/log/batch",
            "lib/consensus/src/log/pins",
            "lib/consensus/src/log/record",
            "lib/consensus/src/log/replay",
            "lib/consensus/src/log/shortening",
        ],
        also: &["std::time", "clock::", "static", "Mutex"],
    },
    Room {
        modules: &[
            "datanode/src/known_checksums",
            "datanode/src/memory",
            "datanode/src/protocol",
            "datanode/src/assembly",
            "datanode/src/rebuild",
            "datanode/src/repack",
            "datanode/src/stepped",
            "datanode/src/store",
        ],
        also: &["static"],
    },
    Room {
        modules: &["client-fuse/src/bench/attribution", "lib/cache/src/group", "lib/metrics/src/timeline/ledger"],
        also: &["Mutex"],
    },
    Room {
        modules: &["lib/cache/src/index", "lib/chunk/src", "lib/erasure/src", "lib/security/src/access"],
        also: &["std::time", "Mutex"],
    },
    Room {
        modules: &["metanode/src/core", "metanode/src/machine", "lib/table/src"],
        // Applying an entry must give the same table on every replica, so that not even a float is let in.
        also: &["std::time", "random", "f64", "static", "Mutex", "records_read"],
    },
    Room {
        modules: &[
            "volmgr/src/capacity",
            "volmgr/src/liveness",
            "volmgr/src/loss",
            "volmgr/src/machine",
            "volmgr/src/manager",
            "volmgr/src/master_key",
            "volmgr/src/placement",
            "volmgr/src/state",
            "volmgr/src/stepped",
        ],
        also: &["static", "Mutex"],
    },
];

/// Forbidden words in a source, each with its line. Comments, strings and tests are exempt.
pub(crate) fn wrongs_of(source: &Source) -> Vec<String> {
    let rooms = ROOMS.iter().filter(|room| room.modules.iter().any(|module| is_of(&source.name, module)));
    let forbidden: Vec<&str> = rooms.flat_map(|room| FORBIDDEN.iter().chain(room.also)).copied().collect();
    let mut wrongs = Vec::new();
    for named in &source.outline.paths {
        let path = named.words.join("::");
        let is_named = |word: &str| if KEYWORDS.contains(&word) { path == word } else { path.contains(word) };
        for word in forbidden.iter().filter(|word| is_named(word)) {
            wrongs.push(format!("{}: a pure module must not name '{word}'", named.at.line));
        }
    }
    wrongs
}

/// Modules of the table that none of the sources belongs to: they were moved, and the table was not.
pub(crate) fn missing(sources: &[Source]) -> Vec<String> {
    let modules = ROOMS.iter().flat_map(|room| room.modules);
    let gone = modules.filter(|module| !sources.iter().any(|source| is_of(&source.name, module)));
    gone.map(|module| format!("{module}: there is no such module to be kept pure")).collect()
}

/// Whether a file is a module's or one of its children's, and no test's.
fn is_of(name: &str, module: &str) -> bool {
    let is_test = || name.split('/').any(|part| part.trim_end_matches(".rs").ends_with("tests"));
    name.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/')) && !is_test()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrongs(name: &str, text: &str) -> Vec<String> {
        wrongs_of(&Source::new(name, text).unwrap())
    }

    #[test]
    fn a_clock_in_a_module_that_decides_is_found_with_its_line() {
        let text = "//! No Instant.\nuse std::{time::Duration};\nfn f() { Instant::now() } // HashMap\n";
        for name in ["lib/client/src/core.rs", "lib/client/src/core/deep/down.rs", "datanode/src/store/commit.rs"] {
            assert_eq!(wrongs(name, text), ["3: a pure module must not name 'Instant'"], "{name}");
        }
        assert_eq!(wrongs("lib/table/src/lib.rs", text).len(), 2, "not even a duration");
        for elsewhere in
            ["lib/client/src/shell.rs", "lib/client/src/core_like.rs", "lib/client/src/core/tests/bench.rs"]
        {
            assert_eq!(wrongs(elsewhere, text), Vec::<String>::new(), "{elsewhere}");
        }
    }

    #[test]
    fn every_forbidden_word_is_found_in_every_room() {
        for room in ROOMS {
            for word in FORBIDDEN.iter().chain(room.also) {
                let text = format!("fn sabotaged() {{ m!({word} x) }}");
                for module in room.modules {
                    assert!(!wrongs(&format!("{module}/a.rs"), &text).is_empty(), "{module}: {word}");
                }
            }
        }
        assert_eq!(wrongs("lib/table/src/lib.rs", "fn f() { 1.0f64; }").len(), 1);
        assert_eq!(wrongs("datanode/src/store.rs", "fn f(x: &'static str) {}"), Vec::<String>::new());
    }

    #[test]
    fn a_module_that_was_moved_is_missed() {
        let source = |module| Source::new(&format!("{module}/a.rs"), "").unwrap();
        let all: Vec<Source> = ROOMS.iter().flat_map(|room| room.modules).map(source).collect();
        assert_eq!(missing(&all), Vec::<String>::new());
        assert_eq!(missing(&all[1..]), ["lib/client/src/core: there is no such module to be kept pure"]);
    }
}
