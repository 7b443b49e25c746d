name: Toolchain
description: Prepares a runner to build FerroMQ, or to use the build of another job.

inputs:
  rust:
    description: The release of Rust. A build can be reused only with the same release.
    required: true

runs:
  using: composite
  steps:
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - name: Install Rust
      shell: bash
      env:
        RELEASE: ${{ inputs.rust }}
      run: |
        rustup toolchain install "$RELEASE" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$RELEASE"
