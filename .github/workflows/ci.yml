name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  # The `upstream` suite is not run here: its files are not in the repository (see docs/contributing/testing.md).
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: lint, suites: "lint,python,web,workflows,docs" }
          - { name: core, suites: "unit,golden,situations" }
          - { name: nodes, suites: "system,cgroup-v2,faults,e2e-main", root: true }
          - { name: main use, suites: compose-main, root: true }
    env:
      SUITES: ${{ matrix.suites }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: Swatinem/rust-cache@v2
        with:
          # Every job but lint builds the same dependencies.
          shared-key: ${{ matrix.name == 'lint' && 'lint' || 'build' }}
          save-if: ${{ !matrix.root }}
      - uses: actions/cache@v4
        if: matrix.name == 'nodes' || matrix.name == 'main use'
        with:
          path: ~/.cache/trireme/tools
          key: tools-${{ matrix.name }}-${{ hashFiles('xtask/src/tools.rs', 'xtask/src/tools/*') }}
      - name: Test
        if: ${{ !matrix.root }}
        run: cargo xtask test --no-skips --only "$SUITES"
      - name: Test as root
        if: matrix.root
        run: |
          mkdir -p ~/.cache/trireme/tools
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask test --no-skips --only "$SUITES"
          sudo chown -R "$USER" target ~/.cargo ~/.cache/trireme/tools
      # The action that users run, as docs/guides/operators.md shows it.
      - uses: ./.github/actions/cluster
        if: matrix.name == 'nodes'
        with:
          binary: target/debug/trireme
          args: --examples examples/web.yaml
      - name: Use the action's cluster
        if: matrix.name == 'nodes'
        run: |
          kubectl rollout status deployment/web --timeout=60s
          sudo "$TRIREME" dump --state-dir "$TRIREME_STATE"
          test -s trireme-dump/why.txt
          sudo "$TRIREME" down --state-dir "$TRIREME_STATE"
