#!/bin/sh
# Submits four shards as a Slurm job array, and a job that merges them once all have ended.
# Exits with the campaign's exit code. Run it every night, in a directory that all nodes share and
# that holds squall.toml and triage.toml (which may be empty).
#
# The date is the seed, so running the script again on the same day resumes the campaign.
# The summary is in nights/DATE. `squall report nights --triage triage.toml` shows all nights.
# To check that a compute node can run Squall's sandbox, use `srun squall doctor`.
set -eu
export NIGHT="$(date +%Y%m%d)"
mkdir -p "nights/$NIGHT"

array=$(sbatch --parsable --array=0-3 --cpus-per-task=4 --time=5:10:00 \
  --output="nights/$NIGHT/part-%a.log" <<'EOF'
#!/bin/sh
exec squall fuzz squall.toml --seed "$NIGHT" --shard auto --budget 5h --jobs "$SLURM_CPUS_PER_TASK" --triage triage.toml \
  --corpus "corpus/$SLURM_ARRAY_TASK_ID" --out "nights/$NIGHT/part-$SLURM_ARRAY_TASK_ID"
EOF
)

sbatch --wait --dependency="afterany:${array%%;*}" --time=10 --output="nights/$NIGHT/merge.log" <<'EOF'
#!/bin/sh
exec squall merge "nights/$NIGHT"/part-*/ --expect 4 --triage triage.toml --out "nights/$NIGHT"
EOF
