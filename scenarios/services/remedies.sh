#!/usr/bin/env bash
# remedies.sh FERRET [EXAMPLE...]: explores each mistake of the examples, and compares the usual fix with the right one.
# Each example's README lists what it needs. `none` means that the run proves no fix.
set -euo pipefail
ferret=$1
shift
examples=$(dirname "$0")
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

# Prints the remedy of the first cause. A mistake that fails without a fault has it in that run's record.
first_remedy() {
  python3 - "$1" <<'PYTHON'
import json, pathlib, sys
folder = pathlib.Path(sys.argv[1])
remedies = [cause["remedy"] for cause in json.loads((folder / "exploration.json").read_text()).get("cause_details", [])]
if not remedies:
    findings = json.loads(next(folder.glob("*/seed-*/run.json")).read_text())["details"]["findings"]
    remedies = [it["advice"]["remedy"] for it in findings if it["advice"] and it["severity"] == "fail"]
print(next(iter(remedies), None) or "none")
PYTHON
}

wrong=0
while read -r scenario mistake expected; do
  [[ $# = 0 || " $* " = *" ${scenario%%/*} "* ]] || continue
  code=0
  MISTAKE=$mistake "$ferret" explore "$examples/$scenario" --max-fail 1 --out "$out/run" </dev/null >"$out/log" 2>&1 || code=$?
  if [ "$code" = 100 ] && [ "$(first_remedy "$out/run")" = "$expected" ]; then
    echo "right  $scenario $mistake: $expected"
  else
    echo "WRONG  $scenario $mistake: expected $expected"
    cat "$out/log"
    wrong=1
  fi
  rm -rf "${out:?}/run"
done <<'TABLE'
demo/shop.toml            ack-early         ack-after-work
demo/shop.toml            twice             skip-repeats
outbox/python/shop.toml   ack-early         ack-after-work
outbox/python/shop.toml   auto-ack          manual-acks
outbox/python/shop.toml   twice             skip-repeats
outbox/python/shop.toml   skip-redelivered  skip-repeats
outbox/python/shop.toml   ignore-cancel     subscribe-after-cancel
outbox/python/shop.toml   relay-ack-early   ack-after-confirm
outbox/python/shop.toml   mark-early        outbox
outbox/python/shop.toml   no-confirms       use-confirms
outbox/python/shop.toml   ignore-nacks      publish-until-confirmed
outbox/python/shop.toml   ignore-returns    handle-unroutable
outbox/python/shop.toml   unroutable        handle-unroutable
outbox/python/shop.toml   poison            keep-dead-letters
checkout/checkout.toml    no-key            idempotency-key
checkout/checkout.toml    retry-commit      check-before-retry
checkout/checkout.toml    lost-update       write-atomically
checkout/checkout.toml    ack-on-error      retry-after-error
power-loss/file.toml      no-fsync          sync-first
power-loss/sqlite.toml    no-fsync          sync-first
stock/stock.toml          retry-statement   none
TABLE
exit "$wrong"
