name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # holes in dependencies become known without a commit

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Run pip-audit
        run: make audit

  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: debian:12
      # The system tier creates namespaces, mounts and control groups. Its overlays cannot lie on the container's own.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/tmp
    steps:
      - name: Install Python, make and git
        run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git make python3-venv
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades take the previous version from the history
          persist-credentials: false
      - name: Test
        run: git config --global --add safe.directory "$PWD" && .ci/run
