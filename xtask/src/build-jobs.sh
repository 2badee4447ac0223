#!/bin/sh
# build-jobs.sh [--dev] CPUS [ROOT]: prints how many jobs of a release build, or of an unoptimized one, fit into the available memory,
# and at most CPUS. A number in $CARGO_BUILD_JOBS wins. It fails if the machine is too small for one job.
# The Dockerfile and xtask run it. Tests put their own proc and sys directories into ROOT.
set -eu
profile=release
if [ "$1" = --dev ]; then
    profile=dev
    shift
fi
cpus=$1
root=${2:-}

if [ "${CARGO_BUILD_JOBS:-default}" != default ]; then
    echo "$CARGO_BUILD_JOBS"
    exit
fi

# Prints the memory limit, in MiB, of a cgroup and of each ancestor. A container mounts its own cgroup at the top, so the lower
# directories may not exist.
cgroup_limits() {
    mount=$1 path=$2 file=$3
    while :; do
        awk '/^[0-9]+$/ { printf "%.0f\n", $1 / 1048576 }' "$mount$path/$file" 2>/dev/null || true
        [ -n "$path" ] || break
        path=${path%/*}
    done
}

# Prints a field of /proc/meminfo, in MiB.
meminfo() {
    awk -v field="$1:" '$1 == field { printf "%.0f\n", $2 / 1024 }' "$root/proc/meminfo" 2>/dev/null || true
}

limits() {
    meminfo MemTotal
    [ -r "$root/proc/self/cgroup" ] || return 0
    while IFS=: read -r _ controllers cgroup; do
        case ,$controllers, in
            ,,) cgroup_limits "$root/sys/fs/cgroup" "$cgroup" memory.max ;;
            *,memory,*) cgroup_limits "$root/sys/fs/cgroup/memory" "$cgroup" memory.limit_in_bytes ;;
        esac
    done <"$root/proc/self/cgroup"
}

# The largest compiler process of an unoptimized build takes 1.9 GB. What other programs use now does not count, because they may
# exit, and a rebuild may have little to do.
total=$(limits | sort -n | head -n 1)
swap=$(meminfo SwapTotal)
if [ -n "$total" ] && [ $((total + ${swap:-0})) -lt 2500 ]; then
    echo "the build needs at least 2500 MiB of memory and swap, but has $((total + ${swap:-0})) MiB; give this machine or Docker 4 GB" \
        "(Docker Desktop: Settings > Resources; colima: start --memory 4), or set CARGO_BUILD_JOBS=1 to try anyway" >&2
    exit 1
fi

# A release build's estimated peak is 2.8 GB with one job, 4.2 GB with two, 6.1 GB with four and 7.7 GB with eight. An unoptimized
# build takes two thirds of that with one job, so three quarters of each threshold leave a margin.
percent=100
if [ "$profile" = dev ]; then
    percent=75
fi

memory=$({ limits; meminfo MemAvailable; } | sort -n | head -n 1)
if [ -z "$memory" ]; then
    jobs=$cpus
elif [ "$memory" -lt $((5000 * percent / 100)) ]; then
    jobs=1
elif [ "$memory" -lt $((7000 * percent / 100)) ]; then
    jobs=2
elif [ "$memory" -lt $((9000 * percent / 100)) ]; then
    jobs=4
else
    jobs=$((memory / (1100 * percent / 100)))
fi

if [ "$jobs" -lt "$cpus" ]; then
    echo "$memory MiB of memory are available, so the build uses $jobs of $cpus CPUs; CARGO_BUILD_JOBS overrides that" >&2
    echo "$jobs"
else
    echo "$cpus"
fi
