# Publishes a release for each `v*` tag; see CONTRIBUTING.md. A manual run on a branch builds and tests the same files without publishing.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions: {}
jobs:
  build:
    strategy:
      matrix:
        include:
          - runner: ubuntu-24.04
            target: x86_64-unknown-linux-musl
          - runner: ubuntu-24.04-arm
            target: aarch64-unknown-linux-musl
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Compare the tag with the version in Cargo.toml
        if: github.ref_type == 'tag'
        run: |
          grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

      # The crate `ring` has C code, so it needs a musl C compiler. The binaries are static, so the wheel is tagged for both glibc and musl.
      - name: Build the wheel and its programs
        run: |
          sudo apt-get update && sudo apt-get install --yes musl-tools
          rustup toolchain install stable --profile minimal --target "$TARGET"
          pipx run --spec 'maturin<2' maturin build --profile dist --target "$TARGET" \
            --compatibility manylinux2014 musllinux_1_1 --out dist

      - name: Test the programs
        run: |
          pipx run --spec dist/*.whl labrys --version
          cd "target/$TARGET/dist"
          # Check that the programs are static: with this directory as the root, there is no C library to load.
          sudo chroot . /labrys --version
          sudo chroot . /labrys-store --version
          ./labrys sim --test-count 100

      - name: Pack the programs
        run: |
          tar -czf "dist/labrys-linux-$(uname -m).tar.gz" -C "target/$TARGET/dist" labrys labrys-store

      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.target }}
          path: dist
          if-no-files-found: error

  release:
    if: github.ref_type == 'tag'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - name: Publish
        working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- * > SHA256SUMS
          changes="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md"
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes "[Changes]($changes)" -- *
