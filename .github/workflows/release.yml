# Pushing a vVERSION tag publishes a release. Running the workflow by hand tests and builds
# everything, but publishes nothing. The dist, package, image and portable suites test the scripts
# used here; see "Release" in CONTRIBUTING.md. This workflow has never run on GitHub.
name: release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions: {}

env:
  IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY }}

jobs:
  test:
    uses: ./.github/workflows/test.yml
    permissions:
      contents: read

  source:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: bash scripts/release/source.sh out "$TAG" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: source
          path: out

  # Build from the source archive rather than a checkout, which shows that the archive is complete.
  build:
    name: ${{ matrix.name }} for ${{ matrix.arch }}
    needs: source
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    container: ${{ matrix.container }}
    # The arm64 builds have never run. If one fails, the release goes out without its files.
    continue-on-error: ${{ matrix.arch == 'arm64' }}
    strategy:
      fail-fast: false
      matrix:
        name: [libraries, portable, debian-12, debian-13, image-17, image-18, image-19]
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
          - { name: image-19, script: 'images.sh out postgres:19 "$IMAGE"' }
    env:
      IMAGE: ${{ vars.IMAGE_REGISTRY || 'localhost' }}/${{ github.repository }}
    steps:
      - if: matrix.container
        run: apt-get update && apt-get install -y unzip
      - if: matrix.container
        uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - if: matrix.name == 'libraries'
        uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: '26'
      - if: matrix.name == 'libraries'
        uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version: '3.15'
      - if: matrix.name == 'portable'
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - if: startsWith(matrix.name, 'image-')
        run: sudo apt-get update && sudo apt-get install -y buildah
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: source
      - run: unzip -q jobq-*.zip && mv jobq-*/ jobq
      - run: bash jobq/scripts/release/${{ matrix.script }}
      # Architecture-independent packages come from the amd64 build.
      - if: matrix.arch != 'amd64'
        run: rm -f out/*_all.deb
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ matrix.name }}-${{ matrix.arch }}
          path: out

  publish:
    if: github.event_name == 'push'
    needs: [test, build, manual]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: '{source,*-amd64,*-arm64}' # not the manual
          path: out
          merge-multiple: true
      - run: bash scripts/release/publish.sh out
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  manual:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: '26'
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version: '3.15'
      - run: bash scripts/docs/site.sh
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: doc/_site
          retention-days: 30 # the default is one day, too short for rerunning a failed test

  # In the repository's settings, Pages must use GitHub Actions as its source, and the github-pages
  # environment must allow the tags v*.
  pages:
    needs: publish
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
