//! `cargo xtask long --only pods`: the image and the Helm chart on a one-node Kubernetes. The tests are in `tests/pods/`.

use crate::command::{self, require};
use crate::install;
use crate::tally::Tally;
use anyhow::Result;
use std::path::{Path, absolute};
use std::process::Command;

/// Runs the tests whose names contain one of `filters`, or all of them, as one check.
pub(crate) fn run(filters: &[String]) -> Result<Tally> {
    if !Path::new("/sys/fs/cgroup/memory").exists() {
        println!("skipped: the Kubernetes node needs cgroup v1");
        return Ok(Tally { skipped: 1, ..Tally::default() });
    }
    let tests = std::fs::read_to_string("tests/pods/test_pods.py")?;
    let is_selected = |line: &str| line.starts_with("def test_") && filters.iter().any(|word| line.contains(word));
    if !filters.is_empty() && !tests.lines().any(is_selected) {
        return Ok(Tally::default());
    }
    let (tools, directory) = (install::tools_of_pods()?, command::tests_directory()?);
    let binary = directory.join("holdfast");
    require(Command::new("sh").arg("deploy/image.sh").args([&binary, &directory]))?;
    let image = format!("holdfast-{}-linux-{}.oci.tar", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);

    let mut node = Command::new("bash");
    node.env("HOLDFAST_BIN", binary).env("HOLDFAST_TEST_IMAGE", directory.join(image));
    node.arg("tests/pods/node.sh").arg(tools).arg(absolute(install::PYTHON_DIRECTORY)?.join("bin/python"));
    node.args(["-B", "-m", "pytest", "-k", &filters.join(" or ")]).arg(absolute("tests/pods")?);
    command::check("pods", &mut node)
}
