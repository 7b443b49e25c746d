name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/release-notes "$GITHUB_REF_NAME"

  test:
    needs: version
    uses: ./.github/workflows/ci.yml
    with:
      whole: true

  packages:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x86_64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: macos-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Free disk space
        if: runner.os == 'Linux'
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Build the static program
        if: runner.os == 'Linux'
        run: |
          rustup component add llvm-tools
          PROFILE_GUIDED=1 deploy/static-binary "$RUNNER_TEMP/ferromq"
          echo "BINARY=$RUNNER_TEMP/ferromq" >>"$GITHUB_ENV"
      - name: Build the archive and the wheel
        run: deploy/download/build dist
      - name: Install the archive and the wheel
        run: deploy/download/check dist
      - name: Check and build the packages and the images
        if: matrix.platform == 'linux-x86_64'
        run: |
          sudo --preserve-env env "PATH=$PATH" "BINARY=$BINARY" deploy/check
          deploy/package/build dist
          deploy/image/context "$RUNNER_TEMP/image"
          docker build -t "ferromq:${GITHUB_REF_NAME#v}" "$RUNNER_TEMP/image"
          docker save "ferromq:${GITHUB_REF_NAME#v}" | gzip >"dist/ferromq-${GITHUB_REF_NAME#v}-image.tar.gz"
          PLAIN="$RUNNER_TEMP/image" deploy/image/rocketmq/context "$RUNNER_TEMP/rocketmq"
          for variant in rocketmq operator; do
            docker build --target "$variant" -t "ferromq:${GITHUB_REF_NAME#v}-$variant" "$RUNNER_TEMP/rocketmq"
            docker save "ferromq:${GITHUB_REF_NAME#v}-$variant" | gzip >"dist/ferromq-${GITHUB_REF_NAME#v}-$variant-image.tar.gz"
          done
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.platform }}
          path: dist/ferromq*
          if-no-files-found: error

  draft:
    needs: [test, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          merge-multiple: true
          path: dist
      - run: deploy/download/index dist "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - run: .ci/release-notes "$GITHUB_REF_NAME" | gh release create "$GITHUB_REF_NAME" --draft --notes-file - dist/*
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
