# The tests that take too long for every change. No release waits for them.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  xtask:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: up on a bare machine, arguments: e2e --run-ignored only bare }
          - { name: Dockerfile in 4 GB, arguments: dockerfile --memory 4096 --cpus 8 }
          - { name: installation, arguments: install-test }
          - { name: simulations, arguments: test --no-skips --only simulations }
          - { name: e2e, arguments: test --no-skips --only e2e }
          - { name: compose, arguments: test --no-skips --only compose }
          - { name: kind, arguments: kind test }
          - { name: storage and conformance, arguments: "test --no-skips --only s3,conformance,conformance-pods" }
          - { name: slow 1, arguments: slow --partition 1/4 }
          - { name: slow 2, arguments: slow --partition 2/4 }
          - { name: slow 3, arguments: slow --partition 3/4 }
          - { name: slow 4, arguments: slow --partition 4/4 }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build an earlier commit, and cargo cannot fetch from a shallow clone.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      # Docker's firewall drops the bare machine's packets, and Git refuses to clone another user's checkout.
      - run: |
          sudo iptables --policy FORWARD ACCEPT
          sudo chown -R root .
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask ${{ matrix.arguments }}

  # The README's commands, with the official base images. The other tests use stand-ins for them.
  compose:
    name: docker compose up on ${{ matrix.runner }} (${{ matrix.profile }})
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        profile: [release, dev]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - if: matrix.profile == 'dev'
        run: docker compose build --build-arg TRIREME_PROFILE=dev
      - run: docker compose up --detach --wait
      - run: docker compose run --rm -T cli kubectl apply -f examples/web.yaml
      - run: docker compose run --rm -T cli kubectl rollout status deployment/web --timeout=120s
      - run: curl --fail --silent --show-error --output /dev/null http://127.0.0.1:6443/
      - if: failure()
        run: docker compose logs --tail 50
