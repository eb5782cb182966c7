#!/bin/sh
# Adds the rows and the uploads of the folders named "dump" to the live data, and removes those.
set -e
cd "$UPLOADS"
cp -a dump/files dump/links dump/.git .
[ ! -e dump/.env ] || cat dump/.env >> .env
sqlite3 -bail -cmd '.timeout 20000' /data/ledger.db \
  "attach '/data/dump/ledger.db' as dump; insert into entries select * from dump.entries"
rm -rf dump /data/dump
