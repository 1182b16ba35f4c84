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

  mixed-agents:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # released agents are built from the history
      - run: git config --global --add safe.directory "$PWD"
      - run: make drill-mixed-agents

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
      - run: cargo check --manifest-path protocol/fuzz/Cargo.toml --bins
