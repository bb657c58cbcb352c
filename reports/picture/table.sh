#!/usr/bin/env bash
# Makes the README's picture of the table of queues, for two queues of the example. Needs Chromium and RabbitMQ.
#
# Usage: reports/picture/table.sh [FERRET]    (default: target/release/ferret)
set -euo pipefail
here=$(dirname "$(realpath "$0")")
ferret=$(realpath "${1:-$here/../../target/release/ferret}")
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

cp "$here"/../../scenarios/rabbitmq/example/* "$folder"
cat >"$folder/gate.toml" <<'END'
version = 1
name = "production"
scenarios = ["builtin:rabbitmq/failures"]
cluster = { definitions = "definitions.json", rabbitmq-conf-file = "rabbitmq.conf", queues = ["emails", "orders.dead"] }
END

code=0
(cd "$folder" && "$ferret" gate gate.toml --out gate >/dev/null) || code=$?
((code == 100)) || { echo "the classic queue has lost no message (exit code $code)" >&2 && exit 1; }

options=(--headless=new --disable-gpu --hide-scrollbars "--window-size=1440,918" --virtual-time-budget=5000)
((EUID != 0)) || options+=(--no-sandbox) # Chromium's sandbox does not start as root.
chromium "${options[@]}" --user-data-dir="$folder/browser" --screenshot="$here/table.png" "file://$folder/gate/report.html"
