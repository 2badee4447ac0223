#!/bin/sh
# Installs the CGI program and starts the web server.
set -eu

sleep "${WARMUP_SECONDS:-0}"
mkdir -p /tmp/www/cgi-bin
echo healthy >/tmp/www/healthz
install /app/visit.sh /tmp/www/cgi-bin/visit
echo "listening on port 8080"
exec busybox httpd -f -p 8080 -h /tmp/www
