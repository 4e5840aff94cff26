name: Night
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # Root installs packages and makes network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run all
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # This is no step of `.ci/run`, because it needs the internet, and its result changes without a commit.
      - run: .ci/install licences && PATH=$PWD/target/ci/bin:$PATH cargo deny --locked check advisories
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: cargo build --locked && packaging/test-binary target/debug/tenure
      # A test of certificates needs OpenSSL 3.
      - run: brew install openssl@3 && echo "$(brew --prefix openssl@3)/bin" >>"$GITHUB_PATH"
      # The excluded crates have tests that need Linux.
      - run: >-
          cargo test --locked --no-fail-fast --workspace
          --exclude tenure --exclude tenure-actors --exclude tenure-sdk --exclude tenure-examples
