#!/bin/sh
# Serves the pages, which clients can edit through WebDAV.
set -eu

echo welcome >/data/home.txt
cat >/tmp/nginx.conf <<EOF
daemon off;
master_process off;
user root;
pid /tmp/nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  server { listen $LISTEN_PORT; root $PAGES_DIRECTORY; dav_methods PUT DELETE; }
}
EOF
exec nginx -e stderr -c /tmp/nginx.conf
