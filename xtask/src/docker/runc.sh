#!/bin/sh
# Wraps $RUNC. With $HOST_NETWORK, it runs in that network namespace, which containers then see as the host's.
#
# $KEEP_LIMITS is set where root lacks CAP_SYS_RESOURCE: a container with all capabilities or a negative OOM score
# adjustment would not start, so both are removed from runc's configuration.
last=
for arg in "$@"; do
    case $last in
        -b | --bundle) file=$arg/config.json ;;
        -p | --process) file=$arg ;;
        *) file= ;;
    esac
    if [ "$KEEP_LIMITS" ] && [ -f "$file" ]; then
        sed -i -e 's/"CAP_SYS_RESOURCE",//g' -e 's/,"CAP_SYS_RESOURCE"//g' -e 's/"oomScoreAdj":-[0-9]*/"oomScoreAdj":0/' "$file"
    fi
    last=$arg
done
exec ${HOST_NETWORK:+nsenter "--net=$HOST_NETWORK"} "$RUNC" "$@"
