name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  prove:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
      - run: make prove

  test-system:
    strategy:
      fail-fast: false
      matrix:
        suites: [system, kubeadm, statefulset, kubernetes, members, versions]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The drills' hosts need namespaces, cgroups and a /tmp that is not on an overlay.
      options: --init --privileged --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the released agent is built from the history
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: .ci/tools-*
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install --yes iproute2 npm python3-venv
      - run: make test-system SUITES=${{ matrix.suites }}

  deny:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check

  # The fuzz targets are outside the workspace, so nothing else compiles them.
  fuzz-targets:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: apt-get update && apt-get install --yes protobuf-compiler libprotobuf-dev
      - run: cargo check --manifest-path simulations/fuzz/Cargo.toml --bins
