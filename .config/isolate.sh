#!/bin/sh
# Runs a command on a host of its own: a network with no route out, and private mounts. Without the privilege to create
# them no node can start either, and the command shares the real host's loopback interface.
#
# With --entered, it only sets up the namespaces that the caller has just created.
set -eu
if [ "$1" != --entered ]; then
    [ "$(id -u)" = 0 ] && unshare --net --mount true 2>/dev/null || exec "$@"
    exec unshare --net --mount "$0" --entered "$@"
fi
shift

# Detach from the real host's mounts, then share them, as systemd does and a kubelet needs.
mount --make-rprivate /
mount --make-rshared /
for directory in /run/trireme /run/netns /run/containerd /var/lib/cni; do
    mkdir -p $directory
    mount -t tmpfs -o mode=755 tmpfs $directory
done

# A node needs an address and a default route. Both ends of this link are inside, so the route leads nowhere.
ip -batch - <<END
link set lo up
link add eth0 type veth peer name unplugged
address add 198.51.100.2/24 dev eth0
link set unplugged up
link set eth0 up
route add default via 198.51.100.1
END
exec "$@"
