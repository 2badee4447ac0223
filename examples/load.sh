#!/bin/sh
# Gives the controller workers a backlog of Pods to create, and prints how fast they drain it. Add or kill workers meanwhile.
# A slow admission webhook limits each worker to 2.5 Pods per second. The Pods never start, and are deleted at the end.
#
# Usage: sh examples/load.sh [SECONDS that one worker would need]
set -eu
seconds=${1:-300}
case $seconds in
    *[!0-9]* | 0*) echo "usage: sh examples/load.sh [SECONDS]; for other options, run trireme backlog --help" >&2; exit 2 ;;
esac
pods=$((seconds * 5 / 2))

# The largest backlog has 10,000 Pods.
exec trireme backlog --pods $((pods > 10000 ? 10000 : pods))
