name: ci
on:
  push:
  pull_request:
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal --component rustfmt,clippy && rustup default stable
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # .ci/docs installs mdBook and lychee with it, instead of compiling them.
      - uses: mamba-org/setup-micromamba@v3
      - run: bash .ci/run
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: results
          path: results
          if-no-files-found: ignore
  bare:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/bare
  oldest:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      # `rust-version` in Cargo.toml: newer syntax compiles everywhere else.
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo +1.100 check --workspace
