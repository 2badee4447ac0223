#!/bin/sh
# kernel-features.sh [cgroups] [proxy]: prints one line, with its remedy, for each feature that a node needs and this host lacks. The
# arguments add optional checks. It runs as root, and tries each feature in namespaces that disappear with it.
# It is a script because `cargo xtask up` runs it before Trireme is built.
privileged='in a container, start that with --privileged'

# A node does not need this program, so its absence must not stop one.
command -v unshare >/dev/null || exit 0

if ! unshare --net --mount true 2>/dev/null; then
    echo "network and mount namespaces cannot be created; $privileged"
    exit
fi

# needs MODULES FEATURE COMMAND...
needs() {
    modules=$1 feature=$2
    shift 2
    unshare --net "$@" >/dev/null 2>&1 && return
    echo "the kernel lacks $feature; run \`sudo modprobe -a $modules\` on the host, or reboot if its kernel was upgraded"
    return 1
}

# needs_rule MODULES FEATURE RULE
needs_rule() {
    needs "$1" "$2" nft "add table ip t; add chain ip t c { type nat hook postrouting priority 100; }; add rule ip t c $3"
}

needs bridge bridges ip link add probe type bridge
needs veth 'veth interfaces' ip link add probe type veth peer name peer
needs_rule 'nf_tables nft_chain_nat nft_ct nft_masq' 'NAT with nftables' 'ct state new masquerade' && has_nat=yes

for check in "$@"; do
    case $check in
        proxy)
            [ -n "${has_nat:-}" ] || continue
            needs_rule nft_numgen "the nftables expression numgen" 'numgen random mod 2 0 accept'
            needs_rule nft_fib_ipv4 "the nftables expression fib" 'fib daddr type local accept'
            ;;
        cgroups)
            # With cgroup v1, only the controllers' directories are writable.
            [ -w /sys/fs/cgroup/cgroup.procs ] || [ -w /sys/fs/cgroup/memory ] || [ -w /sys/fs/cgroup/cpu ] ||
                echo "/sys/fs/cgroup is missing or read-only; $privileged"
            ;;
    esac
done
exit 0
