# Pushing a tag such as v1.2.3 publishes a release with the files of scripts/package, and the image for both
# architectures in the repository's container registry. A tag such as v1.2.3-rc.1 is a prerelease.
name: release

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+', 'v[0-9]+.[0-9]+.[0-9]+-*']

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  release:
    needs: test
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah python3-pip python3-setuptools python3-wheel
      - name: Build
        run: |
          scripts/package --version "$GITHUB_REF_NAME"
          # scripts/package omits these if their tools are missing or cannot run.
          ls dist/*.whl dist/*.tgz dist/workmanager-image-*-{amd64,arm64}.tar
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          buildah manifest create workmanager
          for image in dist/workmanager-image-*.tar; do
            buildah manifest add workmanager "docker-archive:$image"
          done
          echo "$TOKEN" | buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          buildah manifest push --all --format v2s2 workmanager "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME//+/_}"
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          case $GITHUB_REF_NAME in
          *-*) prerelease=true ;;
          *) prerelease=false ;;
          esac
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes --prerelease="$prerelease" dist/*
