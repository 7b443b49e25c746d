name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_call:
    inputs:
      whole:
        description: Run every share
        type: boolean
        default: false

permissions:
  contents: read

defaults:
  run:
    # Naming the shell turns on `pipefail`.
    shell: bash

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      shares: ${{ steps.plan.outputs.shares }}
      rust: ${{ steps.plan.outputs.rust }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The history decides which shares run.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - id: plan
        name: Select the shares and the release of Rust
        env:
          MODE: ${{ (inputs.whole || github.event_name == 'schedule') && 'whole' || 'change' }}
          CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
        # The recorded sizes and instruction counts are checked only with the release of Rust that produced them.
        run: |
          shares=$(.ci/shares.py matrix "$MODE")
          rust=$(sed -n 's/^platform = "Rust \([0-9.]*\) .*/\1/p' tools/sizes/recorded.toml)
          printf 'shares=%s\nrust=%s\n' "$shares" "$rust" | tee -a "$GITHUB_OUTPUT"

  build:
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
        with:
          rust: ${{ needs.plan.outputs.rust }}
      # Cargo never deletes old outputs, so new dependencies or profiles begin a new cache.
      - id: cache
        uses: actions/cache/restore@v5
        with:
          path: ${{ runner.temp }}/build
          key: build-${{ needs.plan.outputs.rust }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tools/unoptimized-tests', '.ci/handover.py') }}-${{ github.sha }}
          restore-keys: build-${{ needs.plan.outputs.rust }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tools/unoptimized-tests', '.ci/handover.py') }}-
      - if: steps.cache.outputs.cache-matched-key
        run: .ci/handover.py unpack "$RUNNER_TEMP/build"
      # Nextest and cargo-deny also read the crates for other platforms.
      - run: cargo fetch --locked
      - run: tools/test --no-run
      - run: .ci/handover.py pack "$RUNNER_TEMP/build"
      # A cache can be evicted at any time, so the other jobs get an artifact.
      - uses: actions/upload-artifact@v7
        with:
          name: build
          path: ${{ runner.temp }}/build
          compression-level: 0
          retention-days: 3
          if-no-files-found: error
          overwrite: true
      - if: github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: ${{ runner.temp }}/build
          key: ${{ steps.cache.outputs.cache-primary-key }}

  test:
    name: ${{ matrix.share }}
    needs: [plan, build]
    strategy:
      fail-fast: false
      matrix:
        share: ${{ fromJSON(needs.plan.outputs.shares) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
        with:
          rust: ${{ needs.plan.outputs.rust }}
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Install Maven
        run: |
          mvn -q -B dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory="$RUNNER_TEMP"
          echo "$RUNNER_TEMP/apache-maven-3.10.3/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: build
          path: ${{ runner.temp }}/build
      - name: Unpack the build
        run: |
          .ci/handover.py unpack "$RUNNER_TEMP/build"
          rm -r "$RUNNER_TEMP/build"
      - name: Check that Cargo reuses the build
        env:
          # With this setting, Cargo prints the reason for each compilation.
          CARGO_TERM_VERBOSE: "true"
        run: |
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" tools/test --no-run 2>&1 | tee "$RUNNER_TEMP/reuse.log"
          if grep -E '^ *(Dirty|Compiling) ' "$RUNNER_TEMP/reuse.log"; then exit 1; fi
      # Power cuts and package checks need root.
      - name: Run the checks
        env:
          SHARE: ${{ matrix.share }}
        run: |
          if [ "$SHARE" = core ]; then set -- with; else set -- share "$SHARE"; fi
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "$@"

  # A new advisory is not caused by a change, so it must not fail a pull request.
  advisories:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/lint advisories
