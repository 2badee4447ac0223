name: Release

on:
  push:
    tags: ["v*"]
  # A rehearsal: it builds everything, keeps the files as an artifact of the run, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

env:
  # The Dockerfile's targets. Each is published with two tags, such as v0.1.3 and, for docker-compose.yml, 0.1.3.
  TARGETS: store apiserver scheduler controllers dns metrics-server cloud-controller recorder console pki node cli cluster kind-node
  REGISTRY: ghcr.io
  PUBLISH: ${{ github.event_name == 'push' }}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      number: ${{ steps.read.outputs.number }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        id: read
        run: |
          number=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$PUBLISH" = true ] && [ "$GITHUB_REF_NAME" != "v$number" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has the version $number"
            exit 1
          fi
          echo "number=$number" >>"$GITHUB_OUTPUT"

  test:
    needs: version
    uses: ./.github/workflows/ci.yml

  binaries:
    needs: version
    env:
      VERSION: ${{ needs.version.outputs.number }}
      # Git refuses a checkout that belongs to another user than the container's.
      TRIREME_COMMIT: ${{ github.sha }}
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # Debian 12, so that the binaries work with its glibc.
    container: rust:1.100.1-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: rustup component add llvm-tools
      - run: cargo xtask pgo
      - run: cargo xtask dist --pgo --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/v$VERSION"
      - name: Check that the script installs the archive
        shell: bash
        run: |
          ls "target/dist/trireme_${VERSION}_${{ matrix.arch }}.deb"
          sh target/dist/install.sh --from target/dist
          test "$(trireme --version)" = "trireme ${VERSION} (${GITHUB_SHA:0:12})"
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.arch }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
            target/dist/*.whl
            target/dist/*.sha256
            target/dist/install.sh
          if-no-files-found: error

  images:
    needs: [version, test, binaries]
    env:
      VERSION: ${{ needs.version.outputs.number }}
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: docker/login-action@v3
        if: env.PUBLISH == 'true'
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ github.actor }}
          password: ${{ github.token }}
      # One job builds all targets, because they share the compile stage.
      - name: Build and push
        run: |
          for target in $TARGETS; do
            docker buildx build --push="$PUBLISH" --target "$target" --build-arg "TRIREME_COMMIT=$GITHUB_SHA" \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --tag "$REGISTRY/${GITHUB_REPOSITORY,,}/$target:v$VERSION-${{ matrix.arch }}" .
          done

  publish:
    needs: [version, images]
    env:
      VERSION: ${{ needs.version.outputs.number }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: docker/login-action@v3
        if: env.PUBLISH == 'true'
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Create the multi-architecture images
        if: env.PUBLISH == 'true'
        run: |
          for target in $TARGETS; do
            image="$REGISTRY/${GITHUB_REPOSITORY,,}/$target:v$VERSION"
            docker buildx imagetools create --tag "$image" --tag "${image%:*}:${VERSION}" "$image-amd64" "$image-arm64"
          done
      # One at a time, because both have install.sh.
      - uses: actions/download-artifact@v5
        with:
          name: dist-amd64
          path: dist
      - uses: actions/download-artifact@v5
        with:
          name: dist-arm64
          path: dist
      - name: Package the Helm chart
        run: |
          repository="$REGISTRY/${GITHUB_REPOSITORY,,}"
          sed -i "s|^  repository: trireme.local$|  repository: $repository|" helm/trireme/values.yaml
          helm package helm/trireme --version "${VERSION}" --app-version "v$VERSION" --destination dist
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist
      - name: Publish the chart and the release
        if: env.PUBLISH == 'true'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          helm push "dist/trireme-$VERSION.tgz" "oci://$REGISTRY/${GITHUB_REPOSITORY,,}/charts"
          gh release create "v$VERSION" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
