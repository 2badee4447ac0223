# nginx, which logs only errors, proxies to a file server that requires a password and logs each request.
entry: deployment/web
interval: 4
check: >-
  body=$(timeout 2 busybox wget -qO- http://web/api/items.txt 2>&1);
  [ "$body" = kettle ] && echo ok || echo "failed to list items:" $body
warmsUp: web
incidents:
  - {in: deployment/catalog, run: rm /srv/items.txt}
  - {in: deployment/catalog, run: ": >/srv/items.txt"}
