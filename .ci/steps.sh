# shellcheck shell=bash
# Shared by .ci/run and .ci/release: settings, timed steps and installers. Source it in the repository's root.
#
# A failed step does not stop the others. At exit, a table shows the result and the time of each step, and the exit code
# is 1 if any step failed.

export FERRET_IMAGE_ENGINE=none FERRET_IMAGE_PULL=never FERRET_IMAGES=$PWD/target/images # Only the tests' own images.
RUST_TEST_THREADS=$(($(nproc) + 1)) # One more than there are cores, because some tests wait for real processes.
export RUST_TEST_THREADS

# A version manager's `python3` is a script. In virtual time, it costs more than most of the programs that it starts.
if interpreter=$(python3 -c 'import sys; print(sys.executable)' 2>/dev/null); then
  [ "$interpreter" -ef "$(command -v python3)" ] || PATH=${interpreter%/*}:$PATH
fi

records=$(mktemp -d)
touch "$records/table"
failures=0
declare -A background_jobs=()
trap 'summarize $?' EXIT
trap 'exit 1' HUP INT TERM # Otherwise `$?` could be 0 after a signal.

# step FUNCTION: runs a function in a subshell, where its first failed command ends it.
step() {
  printf '\n== %s (after %s)\n' "$1" "$(clock $SECONDS)"
  # Not `timed || …`: in a condition, bash ignores `set -e` even inside the function.
  set +e
  timed "$1" "$1"
  count_failure $?
  set -e
}

# required_step FUNCTION: like `step`, but ends the script if the function fails.
required_step() {
  local failures_before=$failures
  step "$1"
  ((failures == failures_before)) || exit 1
}

# start FUNCTION [NICENESS]: runs a step in the background, on the CPU time that the other steps leave unused.
start() {
  set -m # The job gets its own process group, so that `summarize` can stop all of it.
  (
    set +em
    renice -n "${2:-19}" -p $BASHPID >/dev/null
    timed "$1" "$1 (background)"
  ) </dev/null >"$records/$1.log" 2>&1 &
  set +m
  background_jobs[$1]=$!
}

# finish FUNCTION: waits for a background step, and prints its output.
finish() {
  wait "${background_jobs[$1]}" || count_failure $?
  unset "background_jobs[$1]"
  printf '\n== %s, from the background (after %s)\n' "$1" "$(clock $SECONDS)"
  cat "$records/$1.log"
}

# exits_with CODE COMMAND...
exits_with() {
  local code=0
  "${@:2}" || code=$?
  [ "$code" -eq "$1" ] || { echo "${*:2}: exit code $code, expected $1" >&2; return 1; }
}

# fails_with TEXT COMMAND...: Ferret must report a violation, and print TEXT. Line breaks do not matter.
fails_with() {
  local output=$records/output-$BASHPID
  exits_with 100 "${@:2}" | tee "$output"
  tr -s ' \n' ' ' <"$output" | grep -F -- "$1" >/dev/null || { echo "${*:2}: did not print: $1" >&2; return 1; }
}

# without_root COMMAND...: for database servers, which refuse to run as root.
without_root() {
  if ((EUID == 0)); then unshare --user --map-user=1000 --map-group=1000 "$@"; else "$@"; fi
}

# install_debian COMMAND:PACKAGE...: installs each package whose command is missing.
install_debian() {
  local pair missing=()
  for pair; do
    command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
  done
  python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3 python3-venv)
  if ((${#missing[@]} > 0)); then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}"
  fi
}

# install_conda FILE PREFIX PACKAGE...: installs packages of conda-forge, unless PREFIX has the executable FILE.
install_conda() {
  [ ! -x "$2/$1" ] || return 0
  command -v micromamba >/dev/null || { echo "install micromamba: it is needed to install $3" >&2; return 1; }
  micromamba create -q -y -p "$2" -c conda-forge "${@:3}"
}

install_pika() {
  if ! target/pika/bin/python -c 'import pika' 2>/dev/null; then
    python3 -m venv target/pika
    target/pika/bin/python -m pip install --quiet --disable-pip-version-check pika==1.4.4
  fi
}

# Installs the libraries and servers of scenarios/services/checkout, and puts them on the PATH.
prepare_checkout() {
  local requirements=scenarios/services/checkout/requirements.txt
  command -v initdb >/dev/null || install_conda bin/postgres "$PWD/target/postgres" postgresql=18.6
  install_conda bin/redis-server "$PWD/target/redis" redis-server=8.8.0
  if ! cmp -s $requirements target/checkout/installed; then
    python3 -m venv target/checkout
    target/checkout/bin/python -m pip install --quiet --disable-pip-version-check -r $requirements
    cp $requirements target/checkout/installed
  fi
  export PATH=$PWD/target/checkout/bin:$PWD/target/postgres/bin:$PWD/target/redis/bin:$PATH
}

# timed FUNCTION LABEL
timed() (
  set -e
  SECONDS=0
  step_label=$2
  trap 'record $?' EXIT
  trap 'exit 1' HUP INT TERM
  "$1"
)

record() {
  local result=ok cpu_seconds usage=$records/times-$BASHPID
  [ "$1" -eq 0 ] || result=FAILED
  times >"$usage" # Two lines of the form `1m2.345s 0m6.789s`.
  cpu_seconds=$(awk -F '[ms ]+' '{ sum += 60 * ($1 + $3) + $2 + $4 } END { printf "%d", sum }' "$usage")
  row "$step_label" "$result" "$(clock $SECONDS)" "$(clock "$cpu_seconds")" >>"$records/table"
  echo "-- $step_label: $result in $(clock $SECONDS), with $(clock "$cpu_seconds") of CPU time"
}

count_failure() { [ "$1" -eq 0 ] || failures=$((failures + 1)); }

clock() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

row() { printf '%-36s %-7s %6s %6s\n' "$@"; }

summarize() {
  local code=$1 result=ok job
  for job in "${background_jobs[@]}"; do
    kill -- "-$job" 2>/dev/null || true
    wait "$job" 2>/dev/null || true
  done
  # A background step that was never finished has no verdict.
  ((failures + ${#background_jobs[@]} == 0)) || code=1
  [ "$code" -eq 0 ] || result=FAILED
  echo
  row step result wall CPU
  cat "$records/table"
  row total "$result" "$(clock $SECONDS)" ''
  rm -rf "$records"
  exit "$code"
}
