name: night
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: bash .ci/night
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: results
          path: results
          if-no-files-found: ignore
