#!/usr/bin/env bash
# run.sh METHOD: installs Trireme in one way, and runs the example with it. `cargo xtask install-test` lists the methods, and sets
# ARCHIVE, PACKAGE, TARGET_DIR and TIME_LIMIT.
set -euo pipefail
shopt -s inherit_errexit

fail() {
  echo "FAILED: $1" >&2
  exit 1
}

poll() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || fail "timed out: $*"
    sleep 0.1
  done
}

get() { curl -fsS --noproxy '*' -m 20 "$@"; }

# Runs a function of this script in its own mount namespace, and in a network with no route out.
isolated() { .config/isolate.sh "$0" "$@"; }

# check_cluster STATE_DIR: `up` has returned, so the example's Pods are Ready.
check_cluster() {
  local state=$1 token pod console
  token=$(grep -oP 'token"?: "?\K[^"]+' "$state/kubeconfig")
  api() { get --cacert "$state/pki/ca.crt" -H "Authorization: Bearer $token" "https://127.0.0.1:6443$1"; }
  api /apis/apps/v1/namespaces/default/deployments/web | grep -cP '"readyReplicas": ?[1-9]' >/dev/null
  ready_at=$SECONDS
  pod=$(api /api/v1/namespaces/default/pods | grep -oP '"podIP": ?"\K[^"]+' | tail -1)
  get "http://$pod:8080/" | grep 'pod: web-'
  # The descriptions for `kubectl explain` and the console's pages are collected at build time.
  api /openapi/v3/apis/apps/v1 | grep -c 'Deployment enables declarative updates' >/dev/null
  console=$(grep -oP '"console": ?\K\d+' "$state/ports.json")
  get "http://127.0.0.1:$console/" >/dev/null
}

# run_binary BINARY: runs the example without the checkout, cargo's directories, kubectl or Python.
run_binary() {
  trireme=$1
  local checkout=$PWD directory tool
  cd "$(mktemp -d -p "$WORK")"
  for tool in $(type -aP kubectl python3 cargo); do mount --bind /dev/null "$tool"; done
  for directory in "$TARGET_DIR" "$checkout" "${CARGO_HOME:-$HOME/.cargo}"; do
    [ ! -d "$directory" ] || mount -t tmpfs hidden "$directory"
  done
  trap '"$trireme" down' EXIT
  "$trireme" up
  "$trireme" status
  check_cluster .trireme
}

run_script() {
  local url=http://127.0.0.1:8000
  python3 -m http.server --bind 127.0.0.1 --directory "$(dirname "$ARCHIVE")" 8000 >/dev/null 2>&1 &
  trap 'kill $!' EXIT
  poll get --head "$url/install.sh"
  get "$url/install.sh" | no_proxy=127.0.0.1 sh -s -- --from "$url" --bin-dir "$WORK/bin"
}

# Runs as the first process of new PID and mount namespaces, so that it sees every process that the installation starts.
install_package() {
  local root=$WORK/root process
  mount -t proc proc "$root/proc"
  mount --rbind /dev "$root/dev"
  in_root() { chroot "$root" env -u TMPDIR DEBIAN_FRONTEND=noninteractive "$@"; }
  in_root apt-get update -qq
  in_root apt-get install -y -qq --no-install-recommends /root/trireme.deb >/dev/null
  for process in /proc/[0-9]*; do
    [ "$process" = /proc/1 ] || fail "the installation started $(<"$process/comm")"
  done
  [ -z "$(find "$root/etc/systemd" -name 'trireme*')" ] || fail "the installation enabled a unit"
  [ -s "$root/usr/share/bash-completion/completions/trireme" ] || fail "the package has no completions"
}

# The first process of a machine whose root is the fresh Debian. It reaps containerd's shims.
boot() {
  local root=$WORK/root
  mount --bind "$root" "$root"
  mount -t proc proc "$root/proc"
  mount -t sysfs sysfs "$root/sys"
  mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
  mount --rbind /dev "$root/dev"
  mount -t tmpfs tmpfs "$root/run"
  cd "$root"
  pivot_root . .
  /usr/bin/umount -l .
  exec /bin/bash -c 'trap "exit 0" TERM; touch /booted; while :; do sleep 60 & wait; done'
}

# run_package SECONDS: runs the example on that machine. The installation has taken that many seconds.
run_package() {
  unshare --mount --pid --fork --kill-child "$0" boot &
  machine=$!
  trap 'kill -KILL "$machine"' EXIT
  poll test -e "$WORK/root/booted"
  read -r init <"/proc/$machine/task/$machine/children" || true
  on_machine() { nsenter --target "$init" --mount --pid env -i --chdir=/root PATH=/usr/sbin:/usr/bin HOME=/root "$@"; }
  trap 'on_machine trireme down; kill "$init"; wait' EXIT
  local started=$SECONDS
  on_machine trireme up
  check_cluster "$WORK/root/root/.trireme"
  local total=$(($1 + ready_at - started))
  echo "From the package to a Ready Pod: $total s, of which apt took $1 s"
  on_machine trireme status
  ((total <= TIME_LIMIT)) || fail "that is more than $TIME_LIMIT s"
}

test_package() {
  local root=$WORK/root suite=bookworm started
  # The binary needs the glibc of the machine that built it, and Debian 12 has 2.36.
  dpkg --compare-versions "$(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2)" le 2.36 || suite=trixie
  unshare --mount debootstrap --variant=minbase "$suite" "$root" >/dev/null
  cp "$PACKAGE" "$root/root/trireme.deb"
  started=$SECONDS
  unshare --mount --pid --fork --mount-proc "$0" install_package
  isolated run_package $((SECONDS - started))
  chroot "$root" dpkg --purge trireme
  [[ ! -e $root/usr/bin/trireme && -d $root/root/.trireme ]] || fail "removal must delete the binary and keep the data"
}

test_script() {
  isolated run_script
  isolated run_binary "$WORK/bin/trireme"
}

test_archive() {
  tar -xzf "$ARCHIVE" -C "$WORK" --strip-components=1 --wildcards '*/trireme'
  isolated run_binary "$WORK/trireme"
}

test_cargo() {
  local jobs target=$TARGET_DIR/install
  jobs=$(sh xtask/src/build-jobs.sh "$(nproc)")
  # cargo takes the sources of a git checkout for unchanged, and would link the crates of an earlier commit.
  cargo clean --quiet --release --workspace --target-dir "$target"
  cargo install --locked --git "file://$PWD" --jobs "$jobs" --root "$WORK" --target-dir "$target" trireme-cli
  "$WORK/bin/trireme" --version | grep -F "($(git rev-parse HEAD | cut -c 1-12))" || fail "--version lacks the commit"
  isolated run_binary "$WORK/bin/trireme"
}

case $1 in
  package | script | archive | cargo)
    WORK=$(mktemp -d)
    export WORK
    trap 'rm -rf --one-file-system "$WORK"' EXIT
    "test_$1"
    echo "ok: $1 runs the example"
    ;;
  *) "$@" ;;
esac
