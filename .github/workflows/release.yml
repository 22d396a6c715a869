name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal --target aarch64-unknown-linux-gnu && rustup default stable
      - run: .ci/package x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: for package in target/package/*x86_64*; do sudo .ci/try-package "$package"; done
      # The notes are the first section of the changelog. A person looks at the draft and publishes it.
      - run: awk '/^## /{n++; next} n==1' CHANGELOG.md > target/notes.md
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes-file target/notes.md target/package/*
        env:
          GH_TOKEN: ${{ github.token }}
