name: Commit

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

# The scripts in .ci fetch their tools from Debian, so jobs run in a Debian container.
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The drills' hosts need namespaces, cgroups and a /tmp that is not on an overlay.
      options: --init --privileged --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: apt-get update && apt-get install --yes iproute2 npm
      - run: .ci/run
