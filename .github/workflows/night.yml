name: night
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        step: [sweeps, clusters, containers, odd-path, libraries, templates, soundness, zoo, packages]
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal --component rustfmt,clippy && rustup default stable
      - uses: mamba-org/setup-micromamba@v3
      - run: bash .ci/night ${{ matrix.step }}
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: results-${{ matrix.step }}
          path: results
          if-no-files-found: ignore
