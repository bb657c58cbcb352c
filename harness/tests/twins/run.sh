#!/usr/bin/env bash
# run.sh FERRET: plants a near twin of a known bug in a copy of RabbitMQ 4.2, and expects a failure although the
# scenario accepts that bug. The twins are model-written. Needs RABBITMQ_HOME, and Erlang's escript in PATH.
#
# The twins of the other known bugs are among the bugs of `ferret hunt --broker rabbitmq`. See .ci/release.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
ferret=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# is_not_excused BUG SCENARIO
is_not_excused() {
  local copy=$work/$1 code=0
  mkdir -p "$copy/rabbitmq"
  ln -s "$RABBITMQ_HOME/../erlang" "$copy/erlang"
  cp -RL "$RABBITMQ_HOME"/{sbin,plugins} "$copy/rabbitmq"
  escript "$here/../../rabbitmq/src/planted/plant.escript" "$copy/rabbitmq/plugins" "$here/$1.erl"

  RABBITMQ_HOME=$copy/rabbitmq "$ferret" run "$here/$2" --out "$copy/out" >"$copy/output" || code=$?
  if ((code != 100)) || grep -q "warning $1" "$copy/output"; then
    cat "$copy/output"
    echo "the twin of $1 was excused or missed: exit code $code" >&2
    return 1
  fi
  echo "the twin of $1 fails the run"
}

failed=0
is_not_excused ra-558 crash.toml || failed=1
is_not_excused rabbitmq-12635 crash.toml || failed=1
is_not_excused rabbitmq-17710 restart.toml || failed=1
is_not_excused ra-ignored-snapshot wait.toml || failed=1
exit $failed
