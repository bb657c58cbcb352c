#!/bin/sh
# Runs a Python script beside this one with pika from PyPI, in a virtual environment under target/.
# Usage: broker/tests/with_pika.sh SCRIPT [WARREN_BINARY] [ARGUMENT …] (default: target/debug/warren)
set -eu
here=$(dirname "$0")
root=$here/../..
script=$1
warren=${2:-$root/target/debug/warren}
shift $(($# > 1 ? 2 : 1))
python=$root/target/pika/bin/python
if [ ! -x "$python" ]; then
    python3 -m venv "$root/target/pika"
    "$python" -m pip install --quiet --disable-pip-version-check pika==1.4.4
fi
# The nodes generate their cluster secret in the home folder, which must not be the developer's.
home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
HOME=$home "$python" "$here/$script" --warren "$warren" "$@"
