# HAProxy, which logs each request, forwards to nginx in a StatefulSet.
entry: deployment/proxy
interval: 4
check: >-
  body=$(timeout 2 busybox wget -qO- http://wiki/home.txt 2>&1);
  [ "$body" = welcome ] && echo ok || echo "failed to load the home page:" $body
warmsUp: proxy
incidents:
  - {in: deployment/proxy, run: echo disable server pages/main | busybox nc 127.0.0.1 9999}
  - in: deployment/proxy
    run: printf 'DELETE /home.txt HTTP/1.0\r\n\r\n' | busybox nc pages 80
