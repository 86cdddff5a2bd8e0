# Save this as .github/workflows/grayfed.yaml. README.md lists what it needs.
name: grayfed

on:
  pull_request:
    paths: [documents/**, policy/**, .github/workflows/grayfed.yaml]
  push:
    branches: [main]
    paths: [documents/**]

permissions:
  contents: read

env:
  GRAYFED_EDGE: ${{ vars.GRAYFED_EDGE }}
  GRAYFED_WORKSPACE: team-a

defaults:
  run:
    shell: bash # also sets pipefail

jobs:
  check:
    if: github.event_name == 'pull_request'
    runs-on: self-hosted # has grayfed and conftest, and reaches an edge's admin.address
    timeout-minutes: 10
    permissions:
      contents: read
      actions: read # upload-sarif needs it in a private repository
      security-events: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Validate
        run: |
          grayfed validate -o sarif documents/ > "$RUNNER_TEMP/grayfed.sarif" || grayfed validate documents/
      - name: Check the policies
        run: policy/check.sh documents/
        env:
          CONFTEST_OUTPUT: github
      - name: Write the token
        run: |
          umask 077
          printf '%s\n' "$TOKEN" > "$RUNNER_TEMP/token"
          echo "GRAYFED_TOKEN_FILE=$RUNNER_TEMP/token" >> "$GITHUB_ENV"
        env:
          TOKEN: ${{ secrets.GRAYFED_DIFF_TOKEN }}
      - name: Dry run
        # The SARIF log of the dry run replaces that of validate, whose warnings it repeats.
        run: |
          grayfed diff -f documents/ --prune -o sarif > "$RUNNER_TEMP/grayfed.sarif" || true
          grayfed diff -f documents/ --prune 2>&1 | sed 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"
      - name: Show the results in the pull request
        if: ${{ !cancelled() }}
        uses: github/codeql-action/upload-sarif@v4
        with:
          sarif_file: ${{ runner.temp }}/grayfed.sarif
          category: grayfed

  apply:
    if: github.event_name == 'push'
    runs-on: self-hosted
    timeout-minutes: 15
    environment: production # has the write token, and allows only the branch main
    concurrency:
      group: grayfed-apply
      cancel-in-progress: false
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the policies
        run: policy/check.sh documents/
      - name: Write the token
        run: |
          umask 077
          printf '%s\n' "$TOKEN" > "$RUNNER_TEMP/token"
          echo "GRAYFED_TOKEN_FILE=$RUNNER_TEMP/token" >> "$GITHUB_ENV"
        env:
          TOKEN: ${{ secrets.GRAYFED_WRITE_TOKEN }}
      - name: Apply, to one zone first
        # The commit, its time, its author and its message come from the checkout.
        run: |
          grayfed apply -f documents/ --prune --yes --zone az1 --for 2m 2>&1 | sed 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"
