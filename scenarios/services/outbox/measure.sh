#!/usr/bin/env bash
# Measures how reliably Ferret finds the mistakes of this example. Prints one table row for each. See README.md.
set -euo pipefail
[[ $# -ge 2 && $1 =~ ^(explore|swarm)$ && $2 =~ ^(python|node)$ ]] ||
  { echo "usage: $0 explore|swarm python|node [MISTAKE...]" >&2 && exit 2; }
method=$1 language=$2
shift 2
[ $# -gt 0 ] || set -- ack-early auto-ack twice skip-redelivered ignore-cancel relay-ack-early mark-early \
  no-confirms ignore-nacks ignore-returns unroutable poison none
scenario=$(dirname "$0")/$language/shop.toml
tries=${TRIES:-3} repeats=${REPEATS:-10} work=${OUT:-target/outbox}

# Runs Ferret with its output in $out.txt. Ends the script unless the exit code is $1.
expect() {
  local code=0
  "${FERRET:-ferret}" "${@:2}" >"$out.txt" 2>&1 || code=$?
  [ "$code" = "$1" ] || { cat "$out.txt" && echo "ferret ${*:2}: exit code $code, expected $1" && exit 1; } >&2
}

explore() {
  local seed reproducer failed
  for seed in $(seq "$tries"); do
    expect "$verdict" explore "$scenario" --seed "$seed" --max-fail 1 --out "$out"
  done
  printf '%s of %s, %s s each | ' "$tries" "$tries" $((SECONDS / tries))
  reproducer=$(sed -n '/reproduce: /{s/.*ferret run //p;q}' "$out.txt")
  [ -n "$reproducer" ] || { echo "no fault | |" && return; }
  printf '%s | ' "$(sed -E 's/.*\.[0-9]{3}-([^/]*).*/\1/' <<<"$reproducer")"
  expect 100 run "$reproducer" --seeds "1..$repeats" --out "$out-again"
  failed=$(grep -c '^violated ' "$out.txt")
  MISTAKE='' expect 0 run "$reproducer" --out "$out-fixed"
  echo "$failed of $repeats |"
}

swarm() {
  local seed
  expect "$verdict" run "$scenario" --swarm --seeds 1..200 --max-fail 1 --keep failed --out "$out"
  [ -n "$MISTAKE" ] || { echo "200 seeds pass | | |" && return; }
  seed=$(awk '/^violated /{print $4; exit}' "$out.txt")
  expect 100 shrink "$scenario" --swarm --seed "$seed" --budget 10m --out "$out.repro.toml"
  printf 'seed %s | %s | ' "$seed" "$(grep -oE '[0-9]+ faults? → [0-9]+' "$out.txt")"
  for _ in $(seq "$repeats"); do
    expect 100 replay "$out.repro.toml"
    grep -q 'reproduced to the byte' "$out.txt" || { cat "$out.txt" >&2 && exit 1; }
  done
  echo "$repeats of $repeats |"
}

mkdir -p "$work"
for mistake; do
  export MISTAKE=${mistake#none}
  out=$work/$method-$language-$mistake verdict=0 SECONDS=0
  [ -z "$MISTAKE" ] || verdict=100
  printf '| %s | ' "$mistake"
  "$method"
done
