name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The drills' hosts need namespaces, cgroups and a /tmp that is not on an overlay.
      options: --init --privileged --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install --yes iproute2
      - run: make package
      - name: Compare the version with the tag
        run: target/release/requorum --version | grep -Fx "requorum ${GITHUB_REF_NAME#v} ($(git rev-parse --short HEAD))"
      - name: Restore a cluster with the release build
        run: make build && PROGRAM=target/release/requorum .ci/drill-hosts packaged
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/package
      - run: IMAGE=ghcr.io/${GITHUB_REPOSITORY,,} make image PROGRAM=target/release/requorum
        shell: bash
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.runner }}
          path: target/image/*.t*

  publish:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v4
      - name: Publish the image for both architectures, and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          echo "$TOKEN" | buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          echo "$TOKEN" | helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          buildah manifest create release
          for file in image-*/image.tar; do buildah manifest add release "docker-archive:$file"; done
          buildah manifest push --all release "docker://$image:${GITHUB_REF_NAME#v}"
          helm push image-ubuntu-24.04/chart.tgz "oci://${image%/*}/charts"
      - run: cat ./*/SHA256SUMS >SHA256SUMS && mv ./*/requorum* . && sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." requorum* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
