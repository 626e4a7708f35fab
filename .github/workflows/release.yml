name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        include:
          - runner: ubuntu-24.04
            parts: tarball deb rpm image charts installer
          - runner: ubuntu-24.04-arm
            parts: tarball deb rpm image
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      # The binary contains the C library of this image.
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        if: contains(matrix.parts, 'charts')
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check the tag against the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build the files
        run: >
          cargo xtask dist ${{ matrix.parts }} --out target/files
          --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - name: Install the tarball, and write to a mount
        timeout-minutes: 5
        shell: bash
        run: |
          sh deploy/install.sh --from target/files
          holdfast up --dir "$RUNNER_TEMP/cluster" --mount /mnt/demo &
          until mountpoint -q /mnt/demo; do kill -0 $!; sleep 1; done
          dd if=/usr/local/bin/holdfast of=/mnt/demo/file bs=1M conv=fsync
          dd if=/mnt/demo/file bs=1M iflag=direct | cmp - /usr/local/bin/holdfast
          kill $!
          wait $!
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/files

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
      - name: Merge the files and their checksums
        run: |
          mkdir files
          sort -k 2 artifacts/*/SHA256SUMS > files/SHA256SUMS
          mv artifacts/*/holdfast* artifacts/*/install.sh files
          cd files && sha256sum --check SHA256SUMS
      - name: Create a draft with this version's part of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { inside = ($2 == version); next } inside' CHANGELOG.md > notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md files/*
