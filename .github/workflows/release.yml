name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  TENURE_TAG: ${{ github.ref_name }}
  TENURE_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: packaging/release
      # The files that suit every processor come from one runner.
      - if: runner.arch != 'X64'
        run: rm target/release-files/*.crate target/release-files/*-any.whl
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/release-files/tenure*
          if-no-files-found: error
  # Artifacts expire and need a login. Only this job may write, and it runs no code of the dependencies.
  downloads:
    needs: linux
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum tenure* >SHA256SUMS
      - run: >-
          gh release create "$TENURE_TAG" tenure* SHA256SUMS --verify-tag --title "Tenure ${TENURE_TAG#v}"
          --notes "See the [changelog]($TENURE_REPOSITORY/blob/$TENURE_TAG/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
