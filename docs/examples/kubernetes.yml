# The first CronJob runs four shards. The second merges them after their budget has ended, and
# exits with the campaign's exit code. They need:
#
# - Kubernetes 1.29 or newer;
# - an image with squall, your store, and squall.toml and triage.toml (may be empty) in /store;
# - a ReadWriteMany volume claim named `squall`, for the results and the corpora.
#
# The shards' pods are privileged. A default pod needs `--no-sandbox`, which rules out disk faults,
# most link faults, `cpu` and `memory`.
#
# `--shard auto` reads the number of shards from SQUALL_SHARDS, which must equal `completions`.
# Both jobs derive the seed and the directory from the date, so schedule them on the same UTC day.
apiVersion: batch/v1
kind: CronJob
metadata: {name: squall-fuzz}
spec:
  schedule: "0 1 * * *"
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 4
      parallelism: 4
      backoffLimitPerIndex: 0 # a shard that fails does not stop the others
      activeDeadlineSeconds: 19800
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: squall
              image: your/store-with-squall
              workingDir: /data
              env: [{name: SQUALL_SHARDS, value: "4"}]
              command:
                - sh
                - -c
                - |
                  night=$(date -u +%Y%m%d)
                  exec squall fuzz /store/squall.toml --seed "$night" --shard auto --budget 5h --jobs 4 --triage /store/triage.toml \
                    --corpus "corpus/$JOB_COMPLETION_INDEX" --out "nights/$night/part-$JOB_COMPLETION_INDEX"
              resources: {requests: {cpu: "4"}}
              securityContext: {privileged: true}
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: squall}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: squall-merge}
spec:
  schedule: "40 6 * * *"
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: squall
              image: your/store-with-squall
              workingDir: /data
              command:
                - sh
                - -c
                - |
                  night=$(date -u +%Y%m%d)
                  exec squall merge "nights/$night"/part-*/ --expect 4 --triage /store/triage.toml --out "nights/$night"
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: squall}}]
