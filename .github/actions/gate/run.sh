#!/usr/bin/env bash
# Installs Ferret, runs the gate, and writes the job's summary. Exits with the gate's code. action.yml has the inputs.
set -euo pipefail
rust=1.95.0
prefix=$(mktemp -d "$RUNNER_TEMP/ferret-XXXXXX")
fail() { echo "::error::$*"; exit 2; }

[ "$(uname -s)" = Linux ] || fail "Ferret needs Linux: use a runner such as ubuntu-24.04 or ubuntu-24.04-arm"

if [ -z "$FERRET_PACKAGE" ]; then
  rustup toolchain install $rust --profile minimal
  # The job's RUSTFLAGS, such as `-D warnings`, are meant for the user's own code.
  (cd "$(dirname "$0")/../../.." && env -u RUSTFLAGS cargo +$rust install --locked --path harness --root "$prefix")
else
  tarball=$FERRET_PACKAGE
  if [[ $FERRET_PACKAGE == *://* ]]; then
    [ -n "$FERRET_SHA256" ] || fail "package is a URL, but sha256 is empty: copy it from the SHA256SUMS file"
    tarball=$prefix/ferret.tar.gz
    curl --fail --silent --show-error --location --retry 3 --output "$tarball" --url "$FERRET_PACKAGE"
  fi
  found=$(sha256sum <"$tarball" | cut -d ' ' -f 1)
  [ "${FERRET_SHA256:-$found}" = "$found" ] || fail "the package's checksum is $found: correct package or sha256"
  tar -xz --strip-components 1 -C "$prefix" <"$tarball"
  "$prefix/bin/ferret" --version ||
    fail "the package does not run here: use the tarball for $(uname -m) and $(getconf GNU_LIBC_VERSION) or older"
fi
echo "$prefix/bin" >>"$GITHUB_PATH"

options=() policy=gate.toml
[ -z "${FERRET_DEFINITIONS:-}" ] || options+=("--definitions=$FERRET_DEFINITIONS") policy=builtin:rabbitmq
[ -z "${FERRET_RABBITMQ_CONF:-}" ] || options+=("--rabbitmq-conf=$FERRET_RABBITMQ_CONF")
[ -z "${FERRET_BASELINE:-}" ] || options+=("--baseline=$FERRET_BASELINE")

code=0 out=$prefix/report
"$prefix/bin/ferret" gate --annotate github --out "$out" "${options[@]}" -- "${FERRET_POLICY:-$policy}" || code=$?
echo "exit-code=$code" >>"$GITHUB_OUTPUT"
[ ! -d "$out" ] || echo "folder=$out" >>"$GITHUB_OUTPUT"
[ ! -f "$out/summary.md" ] || cat "$out/summary.md" >>"$GITHUB_STEP_SUMMARY"
exit $code
