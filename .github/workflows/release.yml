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
      - uses: actions/checkout@v4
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
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Build and check the static program
        run: |
          rustup component add llvm-tools
          PROFILE_GUIDED=1 deploy/static-binary "$RUNNER_TEMP/ferromq"
          echo "BINARY=$RUNNER_TEMP/ferromq" >>"$GITHUB_ENV"
          sudo --preserve-env env "PATH=$PATH" "BINARY=$RUNNER_TEMP/ferromq" deploy/check
      - name: Build the packages and the images
        run: |
          deploy/package/build dist
          deploy/image/context "$RUNNER_TEMP/image"
          docker build -t "ferromq:${GITHUB_REF_NAME#v}" "$RUNNER_TEMP/image"
          docker save "ferromq:${GITHUB_REF_NAME#v}" | gzip >"dist/ferromq-${GITHUB_REF_NAME#v}-image.tar.gz"
          PLAIN="$RUNNER_TEMP/image" deploy/image/rocketmq/context "$RUNNER_TEMP/rocketmq"
          for variant in rocketmq operator; do
            docker build --target "$variant" -t "ferromq:${GITHUB_REF_NAME#v}-$variant" "$RUNNER_TEMP/rocketmq"
            docker save "ferromq:${GITHUB_REF_NAME#v}-$variant" | gzip >"dist/ferromq-${GITHUB_REF_NAME#v}-$variant-image.tar.gz"
          done
          cd dist && sha256sum ferromq* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist

  draft:
    needs: [test, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: dist
      - run: .ci/release-notes "$GITHUB_REF_NAME" | gh release create "$GITHUB_REF_NAME" --draft --notes-file - dist/*
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
