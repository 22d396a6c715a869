# GitHub Actions steps that run a release gate, show its summary and keep its results.
# Put them after the steps that check out your repository, install Squall and allow user
# namespaces: the first three steps in github-nightly.yml.
- run: squall gate gate.toml --out gate
- run: cat gate/gate.md >> "$GITHUB_STEP_SUMMARY"
  if: always()
- uses: actions/upload-artifact@v7
  if: always()
  with: {name: gate, path: gate}
