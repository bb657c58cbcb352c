# Runs each part of .ci/release, every night and for a release. For a release, it also builds and tests the packages and
# the image for x86-64 and arm64, and keeps them as artifacts. Publishes nothing.
name: release
on:
  push:
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          names=$(.ci/release --list | jq --raw-input --null-input --compact-output '[inputs | split(":")[0]]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  checks:
    name: ${{ matrix.part }}
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.part == 'arm64' && 150 || 45 }} # .ci/release gives the reason.
    # The script installs Debian packages as root. The client suites create network namespaces.
    container:
      image: rust:1.95.0-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # .ci/release builds an earlier release from the history.
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/release ${{ matrix.part }}

  packages:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
      FERRET_COMMIT: ${{ github.sha }}
      PROGRAMS: target/${{ matrix.architecture }}-unknown-linux-gnu/dist
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: harness/packages/build
      - run: harness/packages/test "$PROGRAMS/ferret" "$PROGRAMS/warren"
      - name: Run on glibc 2.28
        run: |
          docker run --rm --volume "$PWD/$PROGRAMS:/programs:ro" almalinux:8 \
            sh -c '/programs/warren --version && /programs/ferret live builtin:live/killed-leader.toml'
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - name: Build and try the image
        run: |
          mkdir target/programs
          tar -xzf target/packages/ferret/*.tar.gz --strip-components 1 -C target/programs
          docker build -t ferret -f harness/packages/Containerfile --build-context programs=target/programs .
          docker run --rm --init --cap-drop ALL --security-opt seccomp=unconfined --security-opt apparmor=unconfined \
            --security-opt systempaths=unconfined -v ferret:/cache \
            ferret doctor --require snapshots,isolation,images,python
          docker save ferret | gzip >"target/packages/ferret/ferret-chaos-$(uname -m).image.tgz"
      - name: Write a small policy
        run: |
          cp target/packages/ferret/*.tar.gz target/ferret.tar.gz
          printf 'version = 1\nname = "release"\nscenarios = ["../scenarios/smoke"]\n' > target/gate.toml
      - uses: ./.github/actions/gate
        with:
          package: target/ferret.tar.gz
          policy: target/gate.toml
          artifact: report-${{ matrix.architecture }}
      - uses: actions/upload-artifact@v7
        with:
          name: ferret-chaos-${{ matrix.architecture }}
          path: target/packages/ferret
          if-no-files-found: error
