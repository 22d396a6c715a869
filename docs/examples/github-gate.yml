# GitHub Actions steps that run a release gate, show its summary and keep its results.
# Put them after the steps that check out your repository, install Squall and allow user
# namespaces: the first three steps in github-run.yml.
# docs/nightly.md says which faults a runner allows, and how to open the results.
- run: squall gate gate.toml --out gate
- run: cat gate/gate.md >> "$GITHUB_STEP_SUMMARY"
  if: always()
# The upload action rejects some file names and follows links, so it gets an archive.
- run: tar czf gate.tar.gz --exclude={data,disks,tls,volumes,written} gate
  shell: bash
  if: always()
- uses: actions/upload-artifact@v7
  if: always()
  with: {name: gate, path: gate.tar.gz, retention-days: 30}
