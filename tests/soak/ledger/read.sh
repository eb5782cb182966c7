#!/bin/sh
# Lists the rows before the uploads, so that a write in between leaves no row without its upload.
printf 'Content-Type: text/plain\r\n\r\n'
sqlite3 -bail -cmd '.timeout 5000' -separator : /data/ledger.db \
  "select 'row', number, note from entries" || exit
cd "$UPLOADS" || exit
find .env .git files links -type f -exec stat -c 'file:%n:%u:%i' {} +
grep -rH . .env .git files | sed 's/^/line:/'
echo end
