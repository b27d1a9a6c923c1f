# Pushing a vVERSION tag publishes a release. The dist, package, image and portable suites test the
# scripts used here; see "Release" in CONTRIBUTING.md. This workflow has never run on GitHub.
name: release

on:
  push:
    tags: ['v*']

permissions: {}

env:
  IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY }}

jobs:
  source:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: bash scripts/release/source.sh out "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@v4
        with:
          name: source
          path: out

  # Build from the source archive rather than a checkout, because it has the repository URL filled
  # in.
  build:
    name: ${{ matrix.name }} for ${{ matrix.arch }}
    needs: source
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    container: ${{ matrix.container }}
    strategy:
      matrix:
        name: [libraries, portable, debian-12, debian-13, image-17, image-18]
        arch: [amd64, arm64]
        exclude:
          - { name: libraries, arch: arm64 }
        include:
          - { arch: amd64, runner: ubuntu-latest }
          - { arch: arm64, runner: ubuntu-24.04-arm }
          - { name: libraries, script: libraries.sh out }
          - { name: portable, script: portable.sh out }
          - { name: debian-12, script: debian.sh out, container: 'debian:12' }
          - { name: debian-13, script: debian.sh out, container: 'debian:13' }
          - { name: image-17, script: 'images.sh out postgres:17 "$IMAGE"' }
          - { name: image-18, script: 'images.sh out postgres:18 "$IMAGE"' }
    env:
      IMAGE: ${{ vars.IMAGE_REGISTRY || 'localhost' }}/${{ github.repository }}
    steps:
      - if: matrix.container
        run: apt-get update && apt-get install -y unzip
      - if: matrix.container
        uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - if: matrix.name == 'portable'
        uses: mamba-org/setup-micromamba@v2
      - if: startsWith(matrix.name, 'image-')
        run: sudo apt-get update && sudo apt-get install -y buildah
      - uses: actions/download-artifact@v4
        with:
          name: source
      - run: unzip -q jobq-*.zip && mv jobq-*/ jobq
      - run: bash jobq/scripts/release/${{ matrix.script }}
      # Architecture-independent packages come from the amd64 build.
      - if: matrix.arch != 'amd64'
        run: rm -f out/*_all.deb
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}-${{ matrix.arch }}
          path: out

  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: out
          merge-multiple: true
      - run: bash scripts/release/publish.sh out
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # This must run after publish, which would otherwise attach the Pages artifact to the release.
  manual:
    needs: publish
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: bash scripts/docs/site.sh
      - uses: actions/upload-pages-artifact@v4
        with:
          path: doc/_site

  # In the repository's settings, Pages must use GitHub Actions as its source, and the github-pages
  # environment must allow the tags v*.
  pages:
    needs: manual
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v4
