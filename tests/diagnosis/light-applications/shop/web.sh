#!/bin/sh
# Renders the configuration and starts nginx.
set -eu

sleep "${WARMUP_SECONDS:-0}"
credentials=$(printf 'web:%s' "$CATALOG_PASSWORD" | base64)
cat >/tmp/nginx.conf <<EOF
daemon off;
master_process off;
user root;
pid /tmp/nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  proxy_connect_timeout 1s;
  proxy_set_header Authorization "Basic $credentials";
  server { $(cat /etc/site/site.conf)
  }
}
EOF
exec nginx -e stderr -c /tmp/nginx.conf
