#!/usr/bin/env bash
# A Debian VM with its own kernel, systemd, cgroup v2, AppArmor and Docker, kept in $VM_DIR. It has no network access.
# It is emulated in software, so it needs no KVM but is slow, and its clock falls behind under load.
#
#   machine.sh build     Builds the disk. VM_SUITE (trixie) is the release; VM_PACKAGES adds packages: a,b
#   machine.sh start     Boots it and waits. VM_CPUS (1), VM_MEMORY (6G), VM_PORT (2222, SSH on 127.0.0.1)
#   machine.sh run CMD   Runs CMD as root, or a shell without CMD
#   machine.sh stop      Shuts it down
#
# $VM_DIR/share is mounted at /share. Small reads from it are slow, so copy binaries out before running them. All other
# writes go to $VM_DIR/changes.qcow2; remove that file while the VM is off to reset it.
set -euo pipefail

build() {
  local mirror packages=linux-image-amd64,systemd-sysv,systemd-resolved,libpam-systemd,dbus,udev,apparmor,openssh-server,sudo
  packages+=,containerd,runc,containernetworking-plugins,nftables,iptables,conntrack,iproute2,nats-server,docker.io
  packages+=,ca-certificates,curl,jq,procps,busybox-static,dnsmasq-base,docker-registry
  packages+=,rootlesskit,slirp4netns,uidmap,dbus-user-session
  [ "$suite" = bookworm ] || packages+=,docker-cli
  mirror=$(awk '/^URIs:/ && $2 !~ /security/ {print $2; exit}' /etc/apt/sources.list.d/debian.sources 2>/dev/null || true)
  [ -n "$mirror" ] || mirror=$(awk '/^deb / {print $2; exit}' /etc/apt/sources.list)

  local root
  root=$(mktemp -d root.XXXXXX) && chmod 755 "$root"
  mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io --include="$packages,zstd${VM_PACKAGES:+,$VM_PACKAGES}" \
    "$suite" "$root" "$mirror"
  [ -f key ] || ssh-keygen -q -t ed25519 -N '' -C vm -f key
  install -D -m 600 key.pub "$root/root/.ssh/authorized_keys"
  echo vm > "$root/etc/hostname"
  printf '127.0.0.1 localhost\n127.0.1.1 vm\n::1 localhost\n' > "$root/etc/hosts"
  printf '/dev/vda / ext4 defaults 0 0\nshare /share 9p trans=virtio,msize=512000 0 0\n' > "$root/etc/fstab"
  # A restricted network's DHCP names no gateway and no name server. Real hosts have both, though here neither responds.
  printf '[Match]\nName=en*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nDNS=10.0.2.3\n' > "$root/etc/systemd/network/en.network"
  ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
  chroot "$root" systemctl --quiet enable systemd-networkd systemd-resolved 2>/dev/null
  chroot "$root" systemctl --quiet disable docker-registry nats-server 2>/dev/null
  # On a busy host the boot takes longer than systemd waits by default.
  printf 'DefaultTimeoutStartSec=600\nDefaultDeviceTimeoutSec=600\n' >> "$root/etc/systemd/system.conf"

  cp "$root"/boot/vmlinuz-* kernel && cp "$root"/boot/initrd.img-* initrd
  rm -f disk.raw changes.qcow2
  mkfs.ext4 -q -d "$root" disk.raw 20G >/dev/null
  rm -rf --one-file-system "$root"
  mkdir -p share
  echo "built in $SECONDS s"
}

start() {
  [ -f changes.qcow2 ] || qemu-img create -q -f qcow2 -F raw -b disk.raw changes.qcow2
  echo "${VM_PORT:-2222}" > port
  # With one CPU its clock counts instructions, 2 ns each: a busy host makes it slow, but none of its timeouts expire.
  local cpus=(-icount shift=1)
  [ "${VM_CPUS:-1}" = 1 ] || cpus=(-smp "$VM_CPUS")
  local cheap='mitigations=off norandmaps init_on_alloc=0 nowatchdog' # these features are slow in an emulator
  qemu-system-x86_64 -accel tcg "${cpus[@]}" -machine q35 -cpu Nehalem -m "${VM_MEMORY:-6G}" -nodefaults -display none \
    -kernel kernel -initrd initrd -append "root=/dev/vda rw console=ttyS0 $cheap" \
    -drive file=changes.qcow2,if=virtio,cache=unsafe -device virtio-rng-pci \
    -virtfs "local,path=$PWD/share,mount_tag=share,security_model=mapped-xattr" \
    -nic "user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:$(<port)-:22" \
    -serial file:console.log -pidfile "$PWD/pid" -daemonize
  until run true </dev/null 2>/dev/null; do
    running && ((SECONDS < 900)) || fail "the VM failed to boot; see $PWD/console.log"
    sleep 3
  done
  echo "$(run systemctl is-system-running --wait </dev/null) after $SECONDS s"
}

run() {
  ssh -F none -i key -p "$(<port)" -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=30 -o ServerAliveInterval=60 \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error root@127.0.0.1 "$@"
}

stop() {
  run systemctl poweroff </dev/null || true
  while running; do
    ((SECONDS < 300)) || kill "$(<pid)"
    sleep 1
  done
}

# Checks the command line, since the pid may have been reused.
running() { [ -f pid ] && grep -qsF "$PWD/pid" "/proc/$(<pid)/cmdline"; }
fail() { echo "machine.sh: $1" >&2; exit 1; }
enter() { cd -P "${VM_DIR:-.}"; [ -f disk.raw ] || fail "no VM in $PWD; build it first"; }

suite=${VM_SUITE:-trixie}
case ${1:-} in
  build) mkdir -p "${VM_DIR:?}"; cd -P "$VM_DIR"; if running; then fail "the VM is running; stop it first"; fi; build ;;
  start) enter; running || start ;;
  run) enter; running || fail "the VM is not running"; run "${@:2}" ;;
  stop) enter; if running; then stop; fi ;;
  *) fail "build | start | run CMD | stop" ;;
esac
