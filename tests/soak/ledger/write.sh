#!/bin/sh
# Stores an upload and then its row. Both are synced before the answer.
set -e
IFS=, read -r number path owner link <<END
$QUERY_STRING
END
cd "$UPLOADS"
printf '\n%s\n' "$number" >> "$path"
chown "$owner:$owner" "$path"
[ -z "$link" ] || ln "$path" "$link"
sync "$path" . files links .git .git/objects
sqlite3 -bail -cmd '.timeout 5000' /data/ledger.db \
  "pragma synchronous = extra; insert into entries values ($number, 'intact')"
printf 'Content-Type: text/plain\r\n\r\n%s %s\nend\n' "$VERSION" "$SETTING"
