name: Tools
description: Installs Rust, Python and micromamba. The scripts install everything else.
runs:
  using: composite
  steps:
    # Some tests run the binary as root without capabilities, or as another user. Neither could enter this directory.
    - run: chmod o+x "$HOME"
      shell: bash
    - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup default 1.100
      shell: bash
    - uses: actions/setup-python@v7
      with:
        python-version: "3.11"
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
