#!/bin/sh
# Runs a node as people run RabbitMQ: with its own rabbitmqadmin, and in a browser. Needs RabbitMQ 4.2.5 in
# RABBITMQ_HOME, chromium and chromedriver; selenium and pika come from PyPI, into a virtual environment in target/.
# Usage: broker/tests/management.sh [WARREN_BINARY] (default: target/debug/warren)
# SCREENSHOTS=DIR in the environment leaves pictures of what was seen.
set -eu
here=$(dirname "$0")
root=$(cd "$here/../.." && pwd)
python=$root/target/browser/bin/python
if [ ! -x "$python" ]; then
    python3 -m venv "$root/target/browser"
    "$python" -m pip install --quiet --disable-pip-version-check selenium==4.51.0
fi
"$python" -c "import pika" 2>/dev/null || "$python" -m pip install --quiet --disable-pip-version-check pika==1.4.4
exec "$python" "$here/management.py" --warren "${1:-$root/target/debug/warren}" ${SCREENSHOTS:+--screenshots "$SCREENSHOTS"}
