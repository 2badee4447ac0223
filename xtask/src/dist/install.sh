#!/bin/sh
# Installs the trireme binary from a release archive, after verifying the archive's checksum. It starts nothing.
set -eu

# `cargo xtask dist` fills these in.
version='@VERSION@'
from='@URL@'

usage() {
    cat <<END
Usage: sh install.sh [--from LOCATION] [--bin-dir DIR]

Installs Trireme $version.

  --from LOCATION   The URL or directory that has the archive and its checksum [default: ${from:-the directory of this script}]
  --bin-dir DIR     Where to put the binary [default: /usr/local/bin]
END
}

fail() {
    echo "install.sh: $1" >&2
    exit 1
}

# fetch NAME: copies a file of the release into $work.
fetch() {
    case $from in
        http://* | https://*)
            if command -v curl >/dev/null; then
                curl --fail --silent --show-error --location --proto-redir =https --retry 3 --output "$work/$1" "$from/$1"
            elif command -v wget >/dev/null; then
                wget -q -O "$work/$1" "$from/$1"
            else
                fail "a download needs curl or wget"
            fi
            ;;
        *) cp -- "$from/$1" "$work/$1" ;;
    esac || fail "failed to fetch $1; --from specifies where the release is"
}

# A function, so that a script that was cut off in a pipe does nothing.
main() {
    bin_dir=/usr/local/bin
    while [ $# -gt 0 ]; do
        case $1 in
            --from=*) from=${1#*=} ;;
            --bin-dir=*) bin_dir=${1#*=} ;;
            --from | --bin-dir)
                [ $# -gt 1 ] || fail "$1 needs a value"
                if [ "$1" = --from ]; then from=$2; else bin_dir=$2; fi
                shift
                ;;
            -h | --help)
                usage
                return
                ;;
            *) fail "unknown argument '$1'; see --help" ;;
        esac
        shift
    done
    # A shell does not expand the tilde in --bin-dir=~/bin.
    case $bin_dir in \~ | \~/*) bin_dir=$HOME${bin_dir#?} ;; esac
    if [ -z "$from" ]; then
        [ -f "$0" ] || fail "specify where the release is with --from"
        from=$(dirname -- "$0")
    fi
    from=${from%/}

    [ "$(uname -s)" = Linux ] || fail "Trireme runs natively only on Linux; elsewhere, use Docker Compose"
    case $(uname -m) in
        x86_64) name=trireme-$version-linux-amd64 ;;
        aarch64) name=trireme-$version-linux-arm64 ;;
        *) fail "there is no release for $(uname -m)" ;;
    esac
    # Beside the destination, so that the binary is replaced atomically, even while a cluster runs it.
    if ! { (umask 022 && mkdir -p -- "$bin_dir") && work=$(mktemp -d -- "$bin_dir/.trireme.XXXXXX"); } 2>/dev/null; then
        fail "cannot write to $bin_dir; use sudo, or choose another directory with --bin-dir"
    fi
    trap 'rm -rf -- "$work"' EXIT
    trap 'exit 1' HUP INT TERM

    fetch "$name.tar.gz.sha256"
    fetch "$name.tar.gz"
    expected=$(cut -d ' ' -f 1 <"$work/$name.tar.gz.sha256")
    actual=$(sha256sum <"$work/$name.tar.gz" | cut -d ' ' -f 1)
    if [ -z "$actual" ] || [ "$actual" != "$expected" ]; then
        fail "$name.tar.gz does not match its checksum; nothing was installed"
    fi

    tar -xzOf - "$name/trireme" <"$work/$name.tar.gz" >"$work/trireme"
    chmod 755 -- "$work/trireme"
    installed=$("$work/trireme" --version) || fail "the binary does not run on this machine; nothing was installed"
    mv -f -- "$work/trireme" "$bin_dir/trireme"
    binary=$bin_dir/trireme
    case $binary in *[!A-Za-z0-9/._-]*) binary="'$(printf %s "$binary" | sed "s/'/'\\\\''/g")'" ;; esac
    printf 'Installed %s in %s. To start a cluster, run: sudo %s up\n' "$installed" "$bin_dir" "$binary"
}

main "$@"
