#!/bin/sh
# The part of the official postgres image's contract that Trireme uses: POSTGRES_USER (also the database's name),
# POSTGRES_PASSWORD or POSTGRES_PASSWORD_FILE, and PGDATA.
set -eu
[ "$(id -u)" != 0 ] || exec setpriv --reuid=postgres --regid=postgres --init-groups "$0" "$@"
case $1 in -*) set -- postgres "$@" ;; esac
export PGDATA="${PGDATA:-/var/lib/postgresql/data/pgdata}"
if [ "$1" = postgres ] && [ ! -s "$PGDATA/PG_VERSION" ]; then
    password=$(mktemp)
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >"$password"
    initdb --no-sync --encoding=UTF8 --username="$POSTGRES_USER" --pwfile="$password" --auth-local=trust --auth-host=trust
    rm "$password"
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
    echo "CREATE DATABASE \"$POSTGRES_USER\"" | postgres --single -F postgres
fi
exec "$@"
