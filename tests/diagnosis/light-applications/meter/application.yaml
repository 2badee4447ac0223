# A worker, which logs each success, publishes readings in memcached. The check consumes them.
entry: deployment/worker
interval: 4
check: >-
  reply=$(printf 'get reading\r\ndelete reading\r\nquit\r\n' | busybox nc -w 2 cache 11211 2>&1);
  case $reply in VALUE*) echo ok;; END*) echo no new reading;; *) echo "failed to get a reading:" $reply;; esac
incidents:
  - in: deployment/check
    run: printf 'set sequence 0 0 4\r\nnull\r\nquit\r\n' | busybox nc cache 11211
