# Tests squall.toml for every commit. It expects a release package of Squall at ci/squall.tar.gz.
# docs/nightly.md says which faults a runner allows, and how to open the results.
on: [push, pull_request]
jobs:
  squall:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: sudo tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'
      # Ubuntu restricts the user namespaces that Squall's sandbox needs.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: squall run --runs 10
      # The upload action rejects some file names and follows links, so it gets an archive.
      - run: tar czf results.tar.gz --exclude={data,disks,tls,volumes,written} results
        shell: bash
        if: failure()
      - uses: actions/upload-artifact@v7
        if: failure()
        with: {name: results, path: results.tar.gz, retention-days: 7}
