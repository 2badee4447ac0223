#!/usr/bin/env bash
# Runs in the VM. Simulates the internet in a network namespace behind the host's FORWARD chain: a DNS server that
# systemd-resolved uses, and a TLS registry with registry.mock.test/busybox:1 whose CA is in the system bundle.
set -euo pipefail
address=192.168.77.2
mkdir -p /srv/outside && cd /srv/outside

ip netns add outside
ip link add uplink type veth peer name eth0 netns outside
ip address add 192.168.77.1/24 dev uplink && ip link set uplink up
ip -n outside address add $address/24 dev eth0 && ip -n outside link set eth0 up && ip -n outside link set lo up
serve() { systemd-run --quiet --property=NetworkNamespacePath=/run/netns/outside "$@"; }

serve dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --local=/#/ --host-record=registry.mock.test,$address
resolvectl dns "$(basename /sys/class/net/en*)" ''
resolvectl dns uplink $address

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout tls.key -out tls.crt \
  -subj /CN=registry.mock.test -addext subjectAltName=DNS:registry.mock.test 2>/dev/null
cat tls.crt >> /etc/ssl/certs/ca-certificates.crt
cat > registry.yaml <<EOF
version: 0.1
storage: {filesystem: {rootdirectory: $PWD/data}}
http: {addr: ":443", tls: {certificate: $PWD/tls.crt, key: $PWD/tls.key}}
EOF
serve docker-registry serve "$PWD/registry.yaml"
curl -fs --retry 30 --retry-all-errors --retry-delay 1 https://registry.mock.test/v2/ >/dev/null

install -D /usr/bin/busybox image/bin/busybox
for applet in sh sleep cat nslookup; do ln -sf busybox image/bin/$applet; done
install -D tls.crt /etc/docker/certs.d/registry.mock.test/ca.crt
tar -C image -c . | docker import - registry.mock.test/busybox:1
docker push --quiet registry.mock.test/busybox:1
