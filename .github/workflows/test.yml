# Every change runs .ci/run and a vulnerability check. Weekly and manual runs add each part of `make prove` at full length.
name: test
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

env:
  DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }} # Set this repository variable: Ubuntu has no Debian source.

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      # Network namespaces need root, and a skipped test fails the run.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - name: Run each short benchmark once
        run: sudo --preserve-env env "PATH=$PATH" scripts/go test -short -run '^$' -bench . -benchtime 1x ./...

  parts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "names=$(scripts/prove --list | cut -d' ' -f1 | grep -vx total | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  prove:
    needs: parts
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Some tests build earlier releases.
      - run: chmod o+x "$HOME" # PostgreSQL's user runs binaries from the checkout.
      - run: sudo apt-get update && sudo apt-get install -y debian-archive-keyring
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      # Network namespaces and systemd containers need root.
      - run: sudo --preserve-env env "PATH=$PATH" make prove LONG=1 PART=${{ matrix.part }}

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable # the standard library is checked too, so use its latest patch release
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
