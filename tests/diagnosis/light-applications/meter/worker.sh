#!/bin/sh
# Publishes a numbered reading every three seconds. It retries after a network error, and exits if memcached rejects a command.
set -u

# shellcheck source=/dev/null
. /etc/worker/worker.conf
: "${host:?}" "${port:?}"
request() {
  printf '%b\r\nquit\r\n' "$1" | busybox nc -w 2 "$host" "$port" 2>&1
}
while :; do
  reply=$(request 'add sequence 0 0 1 noreply\r\n0\r\nincr sequence 1')
  case $reply in
  [0-9]*) request "set $READING_KEY 0 0 2 noreply\r\n21" && echo "INFO published $READING_KEY to $host:$port" ;;
  *ERROR*)
    echo "FATAL failed to number the reading: $reply"
    exit 1
    ;;
  *) echo "WARN failed to reach $host:$port: $reply" ;;
  esac
  sleep 3
done
