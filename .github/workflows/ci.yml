name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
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
