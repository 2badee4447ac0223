name: Prepare the runner
description: Frees disk space, and installs the toolchains that `cargo xtask` needs. For this repository's own workflows.

runs:
  using: composite
  steps:
    # A runner promises 14 GB, which does not hold the tests together with Go's caches and the images.
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/share/swift /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        check-latest: true
        cache: false
    - uses: actions/setup-node@v5
      with:
        node-version: "26"
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: mamba-org/setup-micromamba@v2
    # The tests create roots of Debian 12 and 13. Debian 12's keyring has the keys of both; Ubuntu's does not.
    - name: Install debootstrap and Debian's keyring
      shell: bash
      run: |
        sudo apt-get update -qq
        sudo apt-get install -y -qq --no-install-recommends debootstrap
        docker run --rm debian:bookworm cat /usr/share/keyrings/debian-archive-keyring.gpg |
          sudo tee /usr/share/keyrings/debian-archive-keyring.gpg >/dev/null
    - shell: bash
      run: rustup toolchain install
