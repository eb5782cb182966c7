#!/bin/sh
# Logs the start outside the project, migrates and stamps the data, and serves.
trap 'exit 0' TERM
sql() { sqlite3 -bail -cmd '.timeout 20000' /data/ledger.db "pragma synchronous = extra; $1"; }

found=$(sql 'pragma user_version') || exit 1
until order=$(timeout 5 wget -qO - "$LAPTOP/started/$VERSION/$found"); do sleep 0.5; done
[ "$order" != refuse ] || exit 1

mkdir -p "$UPLOADS/files" "$UPLOADS/links" "$UPLOADS/.git/objects" || exit 1
migration='create table if not exists entries (number integer primary key, note text);'
case $KIND in
  crashing | damaging) migration="$migration update entries set note = 'damaged';" ;;
esac
sql "begin; $migration pragma user_version = $VERSION; commit" || exit 1
[ -z "$ONLY_MIGRATE" ] || exit 0
[ "$KIND" != crashing ] || exit 1

# From here on this is a supervisor, which outlives the application. Port 2222 is a side service.
httpd -f -p 2222 -h /tmp &
[ "$KIND" = dead ] || httpd -f -p 8000 -h /www &
wait
