//! A crate depends only on its own folder and on lower layers, and no client links a server or Raft.

use crate::command::cargo;
use anyhow::{Result, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The top-level folders, from the lowest layer up. Those of one layer do not depend on each other.
const LAYERS: [&[&str]; 7] = [
    &["lib"],
    &["services", "datanode", "metanode", "volmgr"],
    &["client-fuse"],
    &["gateways"],
    &["host"],
    &["cli"],
    &["tests", "xtask"],
];
const CLIENT_FOLDERS: [&str; 4] = ["gateways", "client-fuse", "services", "lib/table"];
const SERVERS: [&str; 4] = ["holdfast-consensus", "holdfast-datanode", "holdfast-metanode", "holdfast-volmgr"];

#[derive(Deserialize)]
struct Workspace {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// `None` unless it is only for tests or a build script.
    kind: Option<String>,
}

/// Each dependency that does not point down, and a chain of dependencies for each server that a client links.
pub(crate) fn violations(root: &Path) -> Result<Vec<String>> {
    let output = cargo().args(["metadata", "--no-deps", "--format-version=1"]).current_dir(root).output()?;
    ensure!(output.status.success(), "cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr));
    let workspace = serde_json::from_slice(&output.stdout)?;
    Ok([upward(&workspace), chains(&workspace)].concat())
}

fn upward(Workspace { workspace_root, packages }: &Workspace) -> Vec<String> {
    let place = |package: &Package| {
        let folder = package.manifest_path.strip_prefix(workspace_root).ok()?.iter().next()?.to_str()?;
        // The messages use the library's IDs, and most of the library uses the messages.
        let folder = if folder == "proto" { "lib" } else { folder };
        Some((LAYERS.iter().position(|layer| layer.contains(&folder))?, folder.to_owned()))
    };
    let mut found = Vec::new();
    for user in packages {
        let Some(own) = place(user) else {
            found.push(format!("{} is in a folder without a layer; add it to xtask/src/linking.rs", user.name));
            continue;
        };
        let is_used = |other: &&Package| user.dependencies.iter().any(|it| it.kind.is_none() && it.name == other.name);
        let is_above = |other: &&Package| place(other).is_some_and(|it| it.0 >= own.0 && it != own);
        let wrong = packages.iter().filter(is_used).filter(is_above);
        found.extend(wrong.map(|other| format!("{} depends on {}, which is not below it", user.name, other.name)));
    }
    found
}

fn chains(Workspace { workspace_root, packages }: &Workspace) -> Vec<String> {
    let is_client =
        |it: &&Package| CLIENT_FOLDERS.iter().any(|to| it.manifest_path.starts_with(workspace_root.join(to)));
    let mut next: Vec<_> = packages.iter().filter(is_client).map(|it| (it.name.as_str(), it.name.clone())).collect();
    let mut reached = BTreeMap::new();
    while let Some((name, chain)) = next.pop() {
        reached.entry(name).or_insert_with(|| {
            let all = packages.iter().filter(|it| it.name == name).flat_map(|it| &it.dependencies);
            next.extend(all.filter(|it| it.kind.is_none()).map(|it| (&*it.name, format!("{chain} -> {}", it.name))));
            chain
        });
    }
    SERVERS.iter().filter_map(|it| reached.get(it)).map(|chain| format!("a client links a server: {chain}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_dependency_may_point_down_or_stay_in_its_folder() {
        let is_allowed = |from: &str, to: &str| {
            let workspace = json!({"workspace_root": "/r", "packages": [
                {"name": "a", "manifest_path": format!("/r/{from}/Cargo.toml"), "dependencies": [{"name": "b"}]},
                {"name": "b", "manifest_path": format!("/r/{to}/Cargo.toml"), "dependencies": []},
            ]});
            upward(&serde_json::from_value(workspace).unwrap()).is_empty()
        };
        assert!(is_allowed("services/a", "lib/b") && is_allowed("lib/a", "lib/b") && is_allowed("proto", "lib/b"));
        assert!(
            !is_allowed("lib/a", "services/b") && !is_allowed("services/a", "metanode") && !is_allowed("new", "lib/b")
        );
    }

    #[test]
    fn a_server_behind_a_library_is_found_unless_only_tests_use_it() {
        let found = |kind: Option<&str>| {
            let workspace = json!({"workspace_root": "/r", "packages": [
                {"name": "cli", "manifest_path": "/r/cli/Cargo.toml", "dependencies": [{"name": "holdfast-volmgr"}]},
                {"name": "s3", "manifest_path": "/r/gateways/s3/Cargo.toml", "dependencies": [{"name": "a"}]},
                {"name": "a", "manifest_path": "/r/lib/a/Cargo.toml", "dependencies": [{"name": SERVERS[2], "kind": kind}]},
            ]});
            chains(&serde_json::from_value(workspace).unwrap())
        };
        assert_eq!(found(None), ["a client links a server: s3 -> a -> holdfast-metanode"]);
        assert_eq!(found(Some("dev")), Vec::<String>::new());
    }
}
