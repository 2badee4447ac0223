#!/bin/sh
# Counts one visit.
reply=$(printf 'AUTH %s\r\nINCR visits\r\nQUIT\r\n' "$REDIS_PASSWORD" | busybox nc -w 2 "$REDIS_HOST" "$REDIS_PORT" 2>&1)
case $reply in
+OK??:[0-9]*) printf 'Content-Type: text/plain\r\n\r\ncounted\n' ;;
*)
  echo "ERROR redis $REDIS_HOST:$REDIS_PORT: $(echo "$reply" | busybox sed '/^+OK/d; s/\r//; q')" >&2
  printf 'Status: 503 Service Unavailable\r\n\r\n'
  ;;
esac
