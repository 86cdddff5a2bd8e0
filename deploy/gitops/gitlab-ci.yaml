# Save this as .gitlab-ci.yml. README.md lists what it needs.
stages: [check, apply]

default:
  image: grayfed-ci:VERSION # your own image with a shell, git, grayfed and conftest

variables:
  GRAYFED_WORKSPACE: team-a

check:
  stage: check
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
      changes: [documents/**/*, policy/**/*, .gitlab-ci.yml]
  script:
    - grayfed validate documents/
    - CONFTEST_OUTPUT=junit policy/check.sh documents/ > policy.xml || policy/check.sh documents/
    # GitLab gives a variable of the type File as the path of a file.
    - export GRAYFED_TOKEN_FILE="$GRAYFED_DIFF_TOKEN"
    - grayfed diff -f documents/ --prune -o sarif > grayfed.sarif || true
    - grayfed diff -f documents/ --prune > difference.txt || failed=$?
    - cat difference.txt
    - exit "${failed:-0}"
  artifacts:
    when: always
    expose_as: grayfed difference # a link in the merge request
    paths: [difference.txt, grayfed.sarif]
    reports:
      junit: policy.xml

apply:
  stage: apply
  rules:
    - if: $CI_PIPELINE_SOURCE == "push" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      changes: [documents/**/*]
  environment: production
  resource_group: grayfed-apply # one change at a time
  retry:
    max: 2
    exit_codes: [5, 7]
  script:
    - policy/check.sh documents/
    - export GRAYFED_TOKEN_FILE="$GRAYFED_WRITE_TOKEN"
    # The commit, its time, its author and its message come from the checkout.
    - grayfed apply -f documents/ --prune --yes --zone az1 --for 2m
