# A GitHub Actions workflow that fuzzes every night in four shards, each with its own corpus.
# It expects squall.toml and triage.toml (which may be empty) in the repository root, and a release
# package of Squall at ci/squall.tar.gz.
#
# The job page shows the summary and one annotation per failure, new failures first. GitHub shows
# only ten annotations, so the tenth says how many failures are not shown.
on:
  schedule: [{cron: "0 1 * * *"}]
jobs:
  fuzz:
    runs-on: ubuntu-24.04
    strategy: {fail-fast: false, matrix: {shard: [0, 1, 2, 3]}}
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v5
      - run: sudo tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/cache/restore@v5 # plans from earlier campaigns
        with: {path: corpus, key: "corpus-${{ matrix.shard }}-", restore-keys: "corpus-${{ matrix.shard }}-"}
      - run: squall fuzz squall.toml --seed ${{ github.run_id }} --shard ${{ matrix.shard }}/4 --budget 5h --corpus corpus --triage triage.toml --out part
      - uses: actions/cache/save@v5
        if: always() # also when the previous step fails
        with: {path: corpus, key: "corpus-${{ matrix.shard }}-${{ github.run_id }}"}
      - uses: actions/upload-artifact@v6
        if: always()
        with: {name: "part-${{ matrix.shard }}", path: part}
  merge:
    needs: fuzz
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: sudo tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'
      - uses: actions/download-artifact@v7
        with: {pattern: "part-*", path: parts}
      - run: squall merge parts/* --expect 4 --triage triage.toml --out campaign
