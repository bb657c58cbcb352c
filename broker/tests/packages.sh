#!/usr/bin/env bash
# Makes the packages, and runs the program with the settings that a machine gets from them.
# Usage: broker/tests/packages.sh [WARREN_BINARY] (default: target/debug/warren)
set -euo pipefail
cd "$(dirname "$0")/../.."
broker/packages/build "${1:-target/debug/warren}"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
dpkg-deb --extract target/packages/warren_*.deb "$folder"
if command -v systemd-analyze >/dev/null; then
  sed "s|/usr/bin/warren|$folder/usr/bin/warren|" "$folder/lib/systemd/system/warren.service" >"$folder/warren.service"
  systemd-analyze verify --man=no "$folder/warren.service"
fi
# Elsewhere than on a real machine are only its home, its data and its ports.
mkdir "$folder/data"
HOME=$folder/data timeout --preserve-status --signal TERM 6 "$folder/usr/bin/warren" serve --config "$folder/etc/warren/warren.toml" \
  --data "$folder/data" --listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 --no-http 2>"$folder/log"
grep -q 'ready for clients' "$folder/log"
grep -q 'stopped' "$folder/log"
test "$(stat -c %a "$folder/data" "$folder/data/.warren.secret" | xargs)" = '700 600'
if grep -e --remote-guest target/packages/image/Containerfile; then exit 1; fi
echo "the package's program runs with the package's settings, and stops when it is told to"
