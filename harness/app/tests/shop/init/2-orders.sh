# shellcheck shell=bash
sql="CREATE TABLE orders (id varchar(20)); INSERT INTO orders VALUES ('order-1'), ('order-2'), ('order-3')"
if [ -n "${POSTGRES_DB:-}" ]; then
  psql --username "$POSTGRES_USER" --dbname "$POSTGRES_DB" --command "$sql"
else
  mysql --user=root --password="$MYSQL_ROOT_PASSWORD" "$MYSQL_DATABASE" --execute "$sql"
fi
