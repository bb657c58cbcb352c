#!/bin/sh
# The SQL check of a database that runs from an image. It uses the image's own client, and the variables of the official
# images. The exit status is 0 if the query "$1" returns no rows, 1 if it returns some, and 2 after an error.

# setting VALUE FILE: prints the value, or else the contents of the file.
setting() {
  if [ -z "$1" ] && [ -n "$2" ]; then cat "$2"; else printf '%s' "$1"; fi
}

# Each of these prints a line of column names, and then the rows.
ask_postgres() {
  user=$(setting "$POSTGRES_USER" "$POSTGRES_USER_FILE")
  database=$(setting "${FERRET_CHECK_DATABASE:-$POSTGRES_DB}" "$POSTGRES_DB_FILE")
  PGPASSWORD=$(setting "${PGPASSWORD:-$POSTGRES_PASSWORD}" "$POSTGRES_PASSWORD_FILE")
  export PGPASSWORD PGOPTIONS='-c default_transaction_read_only=on -c client_min_messages=error'

  # A subquery can only be one query. The first column keeps a row from being an empty line.
  psql --no-psqlrc --no-password --no-align --field-separator=' ' --pset=footer=off --pset=null=NULL \
    --set=VERBOSITY=terse --port="$port" --username="${user:-postgres}" --dbname="${database:-${user:-postgres}}" \
    --command="SELECT '' AS \" \", * FROM ($1
) AS query"
}

ask_mysql() {
  user=root
  MYSQL_PWD=$(setting "${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" \
    "${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}")
  if [ -n "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
    user=${MARIADB_USER:-$MYSQL_USER}
    MYSQL_PWD=$(setting "${MARIADB_PASSWORD:-$MYSQL_PASSWORD}" "${MARIADB_PASSWORD_FILE:-$MYSQL_PASSWORD_FILE}")
  fi
  export MYSQL_PWD

  "$client" --batch --quick --column-names --user="$user" \
    --database="${FERRET_CHECK_DATABASE:-${MARIADB_DATABASE:-${MYSQL_DATABASE:-information_schema}}}" \
    --execute="SET SESSION TRANSACTION READ ONLY; SELECT '' AS '', query.* FROM ($1
) AS query"
}

ask() {
  case $client in
    */psql) ask_postgres "$1" ;;
    *) ask_mysql "$1" ;;
  esac
}

if ! client=$(command -v psql || command -v mariadb || command -v mysql); then
  echo "the image has neither psql nor mysql"
  exit 2
fi

port=${PGPORT:-5432}
for socket in /run/postgresql/.s.PGSQL.*[0-9]; do
  [ -S "$socket" ] && port=${socket##*.}
done

# The server may still be recovering from a fault.
attempts=0
until result=$(ask "$1" 2>/dev/null); do
  attempts=$((attempts + 1))
  if [ "$attempts" -ge 30 ] || ask 'SELECT 1' >/dev/null 2>&1; then
    result=$(ask "$1") || exit 2
    break
  fi
  sleep 1
done

printf '%s\n' "$result" | {
  read -r columns
  count=0
  while read -r row; do
    count=$((count + 1))
    [ "$count" -le 3 ] && first="${first:+$first; }$row"
  done

  [ "$count" -eq 0 ] && exit 0
  [ "$count" -gt 1 ] && plural=s
  printf 'the query returned %s row%s (%s): %s\n' "$count" "$plural" "$columns" "$first"
  exit 1
}
