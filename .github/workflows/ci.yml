# Tests every change. For a tag vVERSION, also publishes the release and the playground.
# In the repository's settings, Pages needs the source "GitHub Actions", and its environment must allow these tags.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-26.04
    timeout-minutes: 90
    # Debian 13 with GCC 16. ./run takes Python from conda-forge. Bazel's sandbox and some tests need the right to create
    # namespaces, and the tests need a first process that collects ended ones.
    container:
      image: gcc:16
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # Lint reads the history of tests/lint/exempt.txt.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/cache@v6
        with:
          path: /var/cache/lamppost
          key: build-${{ github.sha }}
          restore-keys: build-
      - run: .ci/run
        env:
          LAMPPOST_BUILD_CACHE: /var/cache/lamppost

  # The two commands of the README, without GCC 16, on the systems that the job above does not cover.
  newcomer:
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-22.04, ubuntu-26.04, ubuntu-26.04-arm]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ./run demo
      - run: ./run test

  # The compose files with Docker's own base image, and on arm64. ./run docker covers neither.
  docker:
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-26.04, ubuntu-26.04-arm]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker compose -f deploy/compose.yaml up --build --wait
      - run: docker compose -f deploy/compose.yaml exec -T lab lamppost scenario all
      - run: docker compose -f deploy/compose-pair.yaml up --build --wait
      - run: docker compose -f deploy/compose-pair.yaml exec -T a lamppost health --wait 60s

  build:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-26.04
    timeout-minutes: 150
    container:
      image: gcc:16
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version, and that later versions have fixtures to test against
        run: test "$GITHUB_REF_NAME" = "v$(cat VERSION)" && test -d "tests/compatibility/$(cat VERSION)"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      # Without the cache, so that the released programs come only from the tagged sources.
      - run: ./run release
        env:
          LAMPPOST_BUILD_CACHE: "off"
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist/release
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@v5
        with:
          path: dist/playground

  publish:
    needs: build
    runs-on: ubuntu-26.04
    permissions:
      contents: write
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.playground.outputs.page_url }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - name: Publish the release, with its section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=$(cat VERSION)
          awk -v version="$version" '$1 == "##" { is_wanted = $2 == version; next } is_wanted' CHANGELOG.md >notes.md
          case $version in *-*) is_prerelease=true ;; *) is_prerelease=false ;; esac
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --title "Lamppost $version" \
            --notes-file notes.md --prerelease="$is_prerelease"
      - id: playground
        uses: actions/deploy-pages@v5
