#!/usr/bin/env bash
# Writes the chains of `foreign_certificates.rs`, with OpenSSL 3.0. Each file has a leaf for `localhost`, any intermediate, and the CA.
set -euo pipefail
out=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

key() { # file, type
    case $2 in
    P-*) openssl genpkey -algorithm EC -pkeyopt "ec_paramgen_curve:$2" -out "$1.key" ;;
    *) openssl genpkey -quiet -algorithm RSA -pkeyopt "rsa_keygen_bits:$2" -out "$1.key" ;;
    esac
}

root() { # key type, days
    key ca "$1"
    openssl req -x509 -key ca.key -subj /CN=ca -days "${2:-36500}" -out ca.crt
}

# Without extensions, the certificate has version 1.
issue() { # file, issuer, key type, digest, extensions...
    key "$1" "$3"
    local extensions=()
    if [ $# -gt 4 ]; then
        printf '%s\n' "${@:5}" >extensions
        extensions=(-extfile extensions)
    fi
    openssl req -new -key "$1.key" -subj "/CN=$1" |
        openssl x509 -req -CA "$2.crt" -CAkey "$2.key" -set_serial 7 -days 36500 "-$4" "${extensions[@]}" -out "$1.crt"
}

direct() { # case, key type, digest, extensions...
    issue localhost ca "${@:2}"
    cat localhost.crt ca.crt >"$out/$1.pem"
}

indirect() { # case, the intermediate's extension, the leaf's extensions...
    issue intermediate ca P-256 sha256 "$2"
    issue localhost intermediate P-256 sha256 "${@:3}"
    cat localhost.crt intermediate.crt ca.crt >"$out/$1.pem"
}

name=subjectAltName=DNS:localhost
is_ca=basicConstraints=CA:TRUE

root P-256
direct version-1 P-256 sha256
cp localhost.key "$out/version-1.key"
direct p521-key P-521 sha256 $name
openssl pkey -in localhost.key -text -noout | sed -n '/^priv:/,/^pub:/{/^ /p}' | tr -d ' :\n' >"$out/p521-key.hex"
direct p256-sha512 P-256 sha512 $name
direct marked-as-ca P-256 sha256 $name $is_ca
direct any-usage P-256 sha256 $name extendedKeyUsage=anyExtendedKeyUsage
direct critical-policy P-256 sha256 $name certificatePolicies=critical,1.2.3.4
direct other-usage P-256 sha256 $name extendedKeyUsage=codeSigning
direct unknown-critical P-256 sha256 $name 1.2.3.4=critical,ASN1:NULL
direct sha1 P-256 sha1 $name
direct rsa1024-key 1024 sha256 $name
indirect version-1-indirect $is_ca
indirect any-usage-intermediate "$is_ca"$'\n'extendedKeyUsage=anyExtendedKeyUsage $name
indirect intermediate-is-no-ca basicConstraints=CA:FALSE $name
indirect excluded-name "$is_ca"$'\n''nameConstraints=permitted;DNS:example.com' $name $is_ca

root P-384
direct p384-sha512 P-256 sha512 $name

root P-521
for digest in sha256 sha384 sha512; do
    direct p521-$digest P-256 $digest $name
done

root 1024
direct rsa1024-ca P-256 sha256 $name

root P-256 1
direct expired-ca P-256 sha256 $name
