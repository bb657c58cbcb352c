#!/bin/bash
# Runs the ready-made services, the loads and the SQL checks with the installed servers.
#
# Usage: harness/app/tests/run.sh FERRET [postgres|mysql|redis|mongodb]...
# The workers need psql or mysql in PATH, or pymongo. It works as root and as an ordinary user.
set -euo pipefail

ferret=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- postgres redis
shop=$(realpath "$(dirname "$0")/shop")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

# expect STATUS SCENARIO TEXT...: the scenario ends with this exit status, and prints each text.
expect() {
  local status=0 output text
  output=$("$ferret" run "$2" --jobs 1 --verbose --out "$work/out" 2>&1) || status=$?
  output=$(tr -s ' \n' ' ' <<<"$output")
  [ "$status" = "$1" ] || { echo "$2 ended with $status, not $1: $output" >&2; return 1; }
  for text in "${@:3}"; do
    [[ $output == *"$text"* ]] || { echo "$2 did not print \"$text\": $output" >&2; return 1; }
  done
}

# One run has a check that holds, one that fails, and three whose queries must not run.
test_database() {
  cat >"$work/$1.toml" <<END
extends = "$shop/$1.toml"
name = "$1"
checks = [
  { name = "rows", sql = "select id, null as paid from bills where id = 'order-2' -- a comment" },
  { name = "typo", sql = "select id from bils" },
  { name = "write", sql = "delete from bills" },
  { name = "two", sql = "select 1 from bills where false; select 2 from bills where false" },
]
END
  expect 100 "$work/$1.toml" "3 acked by a consumer" "the query returned 1 row: id=order-2, paid=NULL" \
    "undecided typo (1 run of the check), write (1 run of the check), two (1 run of the check) violated rows (1" \
    "worker acked order-2"
  ! grep -rqF "it's a" "$work/out" || { echo "the password is in a stored file" >&2; return 1; }
}

for kind in "$@"; do
  case $kind in
    redis) expect 0 "$shop/redis.toml" "3 publishes" ;;
    mongodb)
      command -v mongod >/dev/null || { echo "mongodb: skipped, because mongod is not installed"; continue; }
      expect 0 "$shop/mongodb.toml" "3 acked by a consumer"
      ;;
    *) test_database "$kind" ;;
  esac
  echo "$kind: ok"
done
