# A GitHub Actions workflow that fuzzes every night in two shards, each with its own corpus.
# It expects squall.toml and triage.toml (which may be empty) in the repository root, and a release
# package of Squall at ci/squall.tar.gz.
#
# It uses about 1,700 of GitHub Free's 2,000 minutes a month. If you have more, add shards, or raise
# `--budget` and `timeout-minutes` together.
#
# The faults `cpu` and `memory` need writable cgroups. In a default `container:`, disk faults and
# most link faults do not work either; see docs/nightly.md.
#
# The job page shows the summary and one annotation per failure, new failures first. GitHub shows
# only ten annotations, so the tenth says how many failures are not shown.
on:
  schedule: [{cron: "0 1 * * *"}]
  workflow_dispatch:
defaults: {run: {shell: bash}}
jobs:
  fuzz:
    runs-on: ubuntu-24.04
    strategy: {fail-fast: false, matrix: {shard: [0, 1]}}
    timeout-minutes: 35
    env: {SHARD: "${{ matrix.shard }}", SHARDS: "${{ strategy.job-total }}"}
    steps:
      - uses: actions/checkout@v7
      - run: sudo tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'
      # Ubuntu restricts the user namespaces that Squall's sandbox needs.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/cache/restore@v5 # plans from earlier campaigns
        with: {path: corpus, key: "corpus-${{ matrix.shard }}-", restore-keys: "corpus-${{ matrix.shard }}-"}
      - run: >-
          squall fuzz squall.toml --seed "$GITHUB_RUN_ID" --shard "$SHARD/$SHARDS" --budget 25m
          --keep 100MB --corpus corpus --triage triage.toml --out "part-$SHARD"
      - uses: actions/cache/save@v5
        if: always() # also when the previous step fails
        with: {path: corpus, key: "corpus-${{ matrix.shard }}-${{ github.run_id }}-${{ github.run_attempt }}"}
      # The upload action rejects some file names and follows links, so it gets an archive.
      - run: tar czf "part-$SHARD.tar.gz" --exclude={data,data.tar.gz,disks,tls,volumes,written} "part-$SHARD"
        if: always()
      - uses: actions/upload-artifact@v7
        if: always()
        with: {name: "part-${{ matrix.shard }}", path: "part-*.tar.gz", retention-days: 1, overwrite: true}
  merge:
    needs: fuzz
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - run: sudo tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'
      # With `merge-multiple`, the paths are the same whether one shard uploaded or several.
      - uses: actions/download-artifact@v7
        with: {pattern: "part-*", merge-multiple: true}
      - run: for part in part-*.tar.gz; do tar xzf "$part"; done
      - run: squall merge part-*/ --triage triage.toml --out campaign
      - run: tar czf campaign.tar.gz campaign
        if: always()
      - uses: actions/upload-artifact@v7
        if: always()
        with: {name: campaign, path: campaign.tar.gz, retention-days: 7, overwrite: true}
