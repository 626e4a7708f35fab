name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems, and use loop devices and network namespaces.
      options: --privileged --init --volume /dev:/dev --volume /mnt:/tmp
    steps:
      # apt verifies signatures as an unprivileged user, in /tmp.
      - run: chmod 1777 /tmp
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
