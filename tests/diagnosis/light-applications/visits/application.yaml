# A CGI program, which logs only errors, counts visits in a Redis that has a password and a NetworkPolicy.
entry: deployment/api
interval: 4
check: >-
  body=$(timeout 3 busybox wget -qO- http://api/cgi-bin/visit 2>&1);
  [ "$body" = counted ] && echo ok || echo "failed to count a visit:" $body
warmsUp: api
incidents:
  - in: deployment/api
    run: printf 'AUTH %s\r\nSET visits many\r\nQUIT\r\n' "$REDIS_PASSWORD" | busybox nc redis 6379
  - in: deployment/api
    run: printf 'AUTH %s\r\nSETRANGE export 9000000 x\r\nQUIT\r\n' "$REDIS_PASSWORD" | busybox nc redis 6379
