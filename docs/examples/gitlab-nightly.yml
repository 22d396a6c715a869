# GitLab CI jobs that fuzz in two shards, each with its own corpus. Start them with a pipeline
# schedule. They expect squall.toml and triage.toml (which may be empty) in the repository root, and
# a release package of Squall at ci/squall.tar.gz.
#
# A pipeline uses about 55 minutes, so the Free tier's 400 minutes a month allow one a week. If you
# have more, raise `--budget` and `timeout` together. A hosted job ends after three hours.
#
# The sandbox needs a privileged runner, such as those of GitLab.com. On another runner, add
# `--no-sandbox`, which rules out disk faults, most link faults, `cpu` and `memory`.
.squall:
  image: python:3-bookworm # any image with bash, glibc and what your store needs
  before_script:
    - tar xzf ci/squall.tar.gz --strip-components=1 -C /usr/local/bin --wildcards '*/squall'

fuzz:
  extends: .squall
  rules: [{if: '$CI_PIPELINE_SOURCE == "schedule"'}]
  parallel: 2
  timeout: 35m
  cache: {key: "corpus-$CI_NODE_INDEX", paths: [corpus], when: always}
  script:
    - >-
      squall fuzz squall.toml --seed "$CI_PIPELINE_ID" --shard auto --budget 25m
      --keep 100MB --corpus corpus --triage triage.toml --out "part-$CI_NODE_INDEX"
  after_script:
    - tar czf "part-$CI_NODE_INDEX.tar.gz" --exclude={data,data.tar.gz,disks,tls,volumes,written} "part-$CI_NODE_INDEX"
  artifacts: {when: always, paths: ["part-*.tar.gz"], expire_in: 1 day}

merge:
  extends: .squall
  stage: .post
  rules: [{if: '$CI_PIPELINE_SOURCE == "schedule"', when: always}]
  script:
    - for part in part-*.tar.gz; do tar xzf "$part"; done
    - squall merge part-*/ --triage triage.toml --out campaign
  after_script:
    - tar czf campaign.tar.gz campaign
  artifacts:
    when: always
    paths: [campaign.tar.gz]
    reports: {junit: campaign/junit.xml}
    expire_in: 7 days
