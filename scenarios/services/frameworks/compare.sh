#!/usr/bin/env bash
# Runs one case with the affected and the fixed version of its library. See README.md.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd -P)

refuse() {
  echo "$1" >&2
  exit 2
}

[[ $# -ge 2 && $1 =~ ^(live|run)$ ]] || refuse "usage: $0 live|run CASE [FERRET_OPTION...]"
verb=$1 name=$2
shift 2
[[ $verb = live || " $* " == *" --verify-determinism "* ]] || set -- --verify-determinism "$@"
case $name in
  taskiq-acks-before-work) install=install_taskiq affected=0.9.3 fixed=0.10.0 ;;
  rascal-drops-while-disconnected) install=install_rascal affected=4.7.0 fixed=8.0.0 ;;
  *) refuse "unknown case '$name': choose taskiq-acks-before-work or rascal-drops-while-disconnected" ;;
esac
work=$(realpath -m "${WORK:-$here/../../../target/frameworks}")
[[ $work/ != "${here%/*/*}"/* ]] || refuse "WORK is inside scenarios/, which is embedded in Ferret: choose another folder"

install_taskiq() {
  python3 -m venv "$1"
  "$1/bin/pip" install --quiet --disable-pip-version-check "taskiq==$2" -r "$here/$name/requirements.txt"
}

install_rascal() {
  npm install --prefix "$1" --loglevel error --no-audit --no-fund --ignore-scripts --legacy-peer-deps \
    "rascal@$2" amqplib@0.5.6
}

for version in "$affected" "$fixed"; do
  folder=$work/$name/$version
  if ! [ -e "$folder/installed" ]; then
    mkdir -p "$folder"
    "$install" "$folder" "$version"
    touch "$folder/installed"
  fi
  code=0
  PATH=$folder/bin:$PATH NODE_PATH=$folder/node_modules \
    "${FERRET:-ferret}" "$verb" "$here/$name/scenario.toml" --out "$folder/$verb" "$@" 2>&1 |
    tee "$folder/$verb.txt" || code=$?
  if [ "$version" = "$affected" ]; then
    [ $code = 100 ] && grep -q 'was never done' "$folder/$verb.txt" &&
      ! grep -q 'had no effect' "$folder/$verb.txt" && continue
    echo "$name: version $version must lose a job, but did not (exit code $code)" >&2
    exit 1
  elif [ $code != 0 ]; then
    echo "$name: version $version must pass, but the exit code is $code" >&2
    exit 1
  fi
done
echo "$name: version $affected fails, and version $fixed passes"
