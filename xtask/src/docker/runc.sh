#!/bin/sh
# Wraps runc where root lacks CAP_SYS_RESOURCE: a container with all capabilities or a negative OOM score adjustment
# would not start, so both are removed from runc's configuration.
last=
for word in "$@"; do
    case $last in
        -b | --bundle) file=$word/config.json ;;
        -p | --process) file=$word ;;
        *) file= ;;
    esac
    if [ -f "$file" ]; then
        sed -i -e 's/"CAP_SYS_RESOURCE",//g' -e 's/,"CAP_SYS_RESOURCE"//g' -e 's/"oomScoreAdj":-[0-9]*/"oomScoreAdj":0/' "$file"
    fi
    last=$word
done
exec /usr/sbin/runc "$@"
