# Every change runs .ci/run and a vulnerability check. The weekly schedule also runs each part of `make prove`.
name: test
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: .ci/run

  parts:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "names=$(scripts/prove --list | cut -d' ' -f1 | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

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
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      # Network namespaces and systemd containers need root.
      - run: sudo --preserve-env env "PATH=$PATH" make prove PART=${{ matrix.part }}
        env:
          DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }} # see CONTRIBUTING.md

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable # the standard library is checked too, so use its latest patch release
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
