name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # holes in dependencies become known without a commit, and new seeds find faults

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
    timeout-minutes: 45
    container: &debian
      image: debian:12
      # The system tier creates namespaces, mounts and control groups. Its overlays cannot lie on the container's own.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/tmp
    steps:
      - &tools
        name: Install Python, make and git
        run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git make python3-venv
      - &history
        uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades take the previous version from the history
          persist-credentials: false
      - name: Test
        run: git config --global --add safe.directory "$PWD" && .ci/run

  packages:
    if: github.ref_type == 'tag'
    needs: [audit, test]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container: *debian
    steps:
      - *tools
      - *history
      - name: Check that the tag names this version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" pyproject.toml
      - name: Build
        run: git config --global --add safe.directory "$PWD" && make test-deps deb
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist/*.deb
          if-no-files-found: error

  areas:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(make areas | jq --raw-input . | jq --slurp --compact-output .)" >> "$GITHUB_OUTPUT"

  # Each run draws a new seed, and prints it first. These runs search for faults; no merge waits for them.
  area:
    needs: areas
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.areas.outputs.names) }}
    container: *debian
    steps:
      - *tools
      - *history
      - name: Test
        run: git config --global --add safe.directory "$PWD" && make test-deps test-full AREA=${{ matrix.name }}
