name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # Dockerfile targets, each published as REGISTRY/OWNER/REPOSITORY/TARGET:TAG.
  TARGETS: store apiserver scheduler controllers dns metrics-server cloud-controller recorder console pki node cli cluster
  REGISTRY: ghcr.io

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  binaries:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # Debian 12, so that the binaries work with its glibc.
    container: rust:1.95.0-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo xtask dist
      - name: Check that the tag matches the version
        run: ls "target/dist/trireme-${GITHUB_REF_NAME#v}-linux-${{ matrix.arch }}.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.arch }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.sha256
          if-no-files-found: error

  images:
    needs: [test, binaries]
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
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ github.actor }}
          password: ${{ github.token }}
      # One job builds all targets, because they share the compile stage.
      - name: Build and push
        run: |
          for target in $TARGETS; do
            docker buildx build --push --target "$target" \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --tag "$REGISTRY/${GITHUB_REPOSITORY,,}/$target:$GITHUB_REF_NAME-${{ matrix.arch }}" .
          done

  publish:
    needs: images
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
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Create the multi-architecture images
        run: |
          for target in $TARGETS; do
            image="$REGISTRY/${GITHUB_REPOSITORY,,}/$target:$GITHUB_REF_NAME"
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - name: Publish the Helm chart
        run: |
          repository="$REGISTRY/${GITHUB_REPOSITORY,,}"
          sed -i "s|^  repository: trireme.local$|  repository: $repository|" helm/trireme/values.yaml
          helm package helm/trireme --version "${GITHUB_REF_NAME#v}" --app-version "$GITHUB_REF_NAME" --destination dist
          helm push "dist/trireme-${GITHUB_REF_NAME#v}.tgz" "oci://$repository/charts"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
