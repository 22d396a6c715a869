#!/bin/sh
# Runs four shards side by side with GNU parallel, and exits with the campaign's exit code.
# Run it in a directory that holds squall.toml and triage.toml (which may be empty).
#
# To use four machines that share this directory, replace `--jobs 4` with
# `--jobs 1 --sshlogin a,b,c,d --workdir "$PWD"`.
night=$(date +%Y%m%d)
parallel --jobs 4 --tag --line-buffer \
  squall fuzz squall.toml --seed "$night" --shard {}/4 --budget 5h --jobs 2 --triage triage.toml \
  --corpus corpus/{} --out "nights/$night/part-{}" ::: 0 1 2 3
squall merge "nights/$night"/part-*/ --expect 4 --triage triage.toml --out "nights/$night"
