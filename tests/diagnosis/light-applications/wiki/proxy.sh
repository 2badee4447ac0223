#!/bin/sh
# Starts HAProxy with the mounted routes.
set -eu

sleep "${WARMUP_SECONDS:-0}"
cat >/tmp/base.cfg <<EOF
global
  nbthread 1
  maxconn 50
  log stdout format raw local0
  stats socket 127.0.0.1:9999 level admin
defaults
  mode http
  log global
  option dontlognull
  log-format "%HM %HU %ST %b/%s %ts"
  retries 0
  timeout connect 1s
  timeout client 5s
  timeout server 5s
EOF
exec haproxy -db -f /tmp/base.cfg -f /etc/routes/routes.cfg
