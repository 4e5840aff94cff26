name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: packaging/release
        env:
          TENURE_TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v4
        with:
          name: tenure-${{ github.ref_name }}
          path: target/release-files
          if-no-files-found: error
