# The gate of scenarios/gate.toml, shared out over four machines. To be copied: see docs/guides/gates-and-ci.md.
name: gate
on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  # Once, so that all parts are made by the same program: merge refuses others.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.95.0 --profile minimal
      - run: cargo +1.95.0 build --release --locked
      - uses: actions/upload-artifact@v7
        with:
          name: ferret
          path: target/release/ferret

  part:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: ferret
          path: bin
      # Snapshots and exact replay of an application need user namespaces.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      # A part that has found something is not the verdict yet: the next job gives it.
      - name: Run part ${{ matrix.part }} of 4
        run: |
          chmod +x bin/ferret
          bin/ferret gate --partition "slice:${{ matrix.part }}/4" --out "parts/${{ matrix.part }}" || echo "exit code $?"
      - uses: actions/upload-artifact@v7
        with:
          name: part-${{ matrix.part }}
          path: parts

  verdict:
    needs: part
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: ferret
          path: bin
      - uses: actions/download-artifact@v8
        with:
          pattern: part-*
          path: parts
          merge-multiple: true
      - name: Merge and judge
        run: |
          chmod +x bin/ferret
          bin/ferret merge parts/* --out whole || [ -f whole/sweep.json ]
          bin/ferret gate --from whole --annotate github --out gate
      - name: Summary
        if: ${{ !cancelled() }}
        run: cat gate/summary.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: gate
          path: |
            gate
            whole
