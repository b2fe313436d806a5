# Runs Acked nightly. Include this file in .gitlab-ci.yml, and add a pipeline schedule.
# It needs acked/nightly.yaml, acked/requirements.txt, GitLab 17.6, and a privileged runner for the local backend.

.acked:
  image: debian:12
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule" || $CI_PIPELINE_SOURCE == "web"

# GitLab publishes Pages only from a job that succeeds, so this job passes Acked's exit code to the next job.
acked-nightly:
  extends: .acked
  timeout: 3h # keep the plan's budget well below this
  resource_group: acked # runs must not overlap, because each is compared with the previous one
  cache:
    key: acked-nightly
    paths: [nightly]
    when: always
  before_script: # add the packages of your system here
    - apt-get update
    - apt-get install -y --no-install-recommends e2fsprogs fuse3 iproute2 mount nftables procps util-linux
      ca-certificates git python3-venv
    - python3 -m venv .venv
    - .venv/bin/pip install -r acked/requirements.txt
  script:
    - code=0
    - .venv/bin/acked nightly acked/nightly.yaml --name "$CI_PIPELINE_IID" || code=$?
    - echo "ACKED_EXIT_CODE=$code" > acked.env
    # Publish only the history page and the reports. The other files can contain secrets.
    - mkdir -p public
    - (cd nightly && test -f index.html &&
      find . -maxdepth 4 -type f \( -path ./index.html -o -name report.html \) -exec cp --parents -t ../public {} +)
      || exit "$((code?code:$?))"
  pages: true
  artifacts:
    when: always
    expire_in: 1 week
    paths:
      - public
      - nightly/$CI_PIPELINE_IID/batch.json
      - nightly/$CI_PIPELINE_IID/summary.md
    reports:
      junit: nightly/$CI_PIPELINE_IID/junit.xml
      dotenv: acked.env

acked-verdict:
  extends: .acked
  needs: [acked-nightly]
  variables:
    GIT_STRATEGY: none
  script:
    - exit "$ACKED_EXIT_CODE"
