#!/usr/bin/env bash
# Runs in the VM, with trireme installed and its units in /share/systemd. Checks that systemd's view of the cluster stays true.
#
#   systemd.sh install    installs the unit, and kills, restarts, misconfigures and stops it; leaves it running
#   systemd.sh rebooted   checks that it has started at boot, and removes it
set -euo pipefail
state=/var/lib/trireme
ok() { echo "ok after $SECONDS s: $1"; }
poll() {
  local deadline=$((SECONDS + 600))
  until "$@" >/dev/null 2>&1; do ((SECONDS < deadline)) || { echo "timed out: $*" >&2; return 1; }; sleep 0.2; done
}
pid() { jq .pid "$state/pids/$1.json"; }
is_replaced() { [ "$(pid "$1")" != "$2" ] && kill -0 "$(pid "$1")"; }
is_healthy() { trireme status --state-dir $state; }
is_state() { [ "$(systemctl show --value --property=ActiveState "${2:-trireme}")" = "$1" ]; }
containers() { pgrep -x echo | sort | xargs; }
has_pods() { [ "$(containers | wc -w)" = 2 ]; }
nothing_runs() { ! pgrep -f "$state/|^/echo" && [ "$(trireme status --state-dir $state -o json | jq -r .status)" = Stopped ]; }
options() { echo "TRIREME_OPTIONS=\"--no-recorder --no-metrics-server $*\"" > /etc/default/trireme; }
# Kills a process, and prints how long its replacement took.
crash() {
  local killed started=$EPOCHREALTIME
  killed=$(pid "$1")
  kill -9 "$killed"
  poll is_replaced "$1" "$killed"
  printf '%s was replaced in %d ms\n' "$1" $(((${EPOCHREALTIME/./} - ${started/./}) / 1000))
}

if [ "$1" = rebooted ]; then
  poll is_state active
  poll has_pods
  poll is_healthy
  systemctl disable --now trireme
  nothing_runs
  ok "the cluster starts at boot"
  exit
fi

trireme up --state-dir $state --no-recorder --no-metrics-server
transient=trireme-$(jq -r .id $state/instance.json)-agent
poll has_pods
pods=$(containers)
is_state active "$transient"
crash agent
ok "an agent from a shell is a transient service"

cp /share/systemd/trireme.service /etc/systemd/system/
options
systemctl enable --now trireme
is_state active
is_state inactive "$transient"
[ "$(systemctl show --value --property=MainPID trireme)" = "$(pid agent)" ]
ok "the unit takes over a running cluster"

for file in "$state"/pids/*.json; do
  crash "$(basename "$file" .json)"
  poll is_state active
done
poll is_healthy
apiserver=$(pid apiserver)
systemctl restart trireme
[ "$(pid apiserver)" = "$apiserver" ]
ok "every process returns, and a restart of the unit restarts only the agent"

options --nodes=many
if systemctl reload trireme; then exit 1; fi
is_state active
options --set=scheduler.v=1
systemctl reload trireme
grep -q -- --v=1 "/proc/$(pid scheduler)/cmdline"
cp /usr/local/bin/trireme /usr/local/bin/trireme.new && mv /usr/local/bin/trireme{.new,}
systemctl reload trireme
is_replaced apiserver "$apiserver"
[ "$(readlink "/proc/$(pid agent)/exe")" = /usr/local/bin/trireme ]
is_state active
[ "$(containers)" = "$pods" ]
ok "a reload applies valid options and a new binary, and no Pod has restarted"

options --nodes=many
if systemctl restart trireme; then exit 1; fi
systemctl stop trireme
nothing_runs
journalctl --unit trireme | grep "invalid value 'many'" >/dev/null
ok "nothing runs after a failed start, and the journal has the reason"

options
systemctl start trireme
systemctl stop trireme
is_state inactive
nothing_runs
systemctl start trireme
trireme down --state-dir $state
poll is_state inactive
nothing_runs
ok "the unit is inactive after either way of stopping"
systemctl start trireme
poll has_pods
