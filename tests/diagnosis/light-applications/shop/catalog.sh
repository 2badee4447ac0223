#!/bin/sh
# Serves the catalog to the user `web`.
set -eu

echo kettle >"$DOCUMENT_ROOT/items.txt"
echo "/:web:$PASSWORD" >/tmp/httpd.conf
exec busybox httpd -f -vv -p "$PORT" -h "$DOCUMENT_ROOT" -c /tmp/httpd.conf
