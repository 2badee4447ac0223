"""Assemble stand-ins for the images that the conformance tests pull, in KIT/img/oci."""

import argparse
import subprocess
from pathlib import Path

from oci import Descriptor, Entry, Layout, directory, file, symlink

REGISTRY = "registry.k8s.io"
E2E = f"{REGISTRY}/e2e-test-images"
LIB = "lib/x86_64-linux-gnu"
AGNHOST_PORTS = (80, 8080, 8081, 9376, 5000)

BUSYBOX_PASSWD = b"""\
root:x:0:0:root:/root:/bin/sh
daemon:x:1:1:daemon:/usr/sbin:/bin/false
www-data:x:33:33:www-data:/var/www:/bin/false
nobody:x:65534:65534:nobody:/home:/bin/false
"""
BUSYBOX_GROUP = b"root:x:0:\ndaemon:x:1:\ntty:x:5:\nwww-data:x:33:\nusers:x:100:\nnogroup:x:65534:\n"
AGNHOST_PASSWD = b"user-defined-in-image:x:1000:1000::/home/user-defined-in-image:/bin/sh\n"
AGNHOST_GROUP = b"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"
NGINX_PAGE = b"<html><head><title>Welcome to nginx!</title></head><body><h1>Welcome to nginx!</h1></body></html>\n"
NGINX_CONFIG = b"""\
user www-data;
worker_processes 1;
error_log /dev/stderr notice;
pid /run/nginx.pid;
events { worker_connections 256; }
http { include /etc/nginx/mime.types; access_log /dev/stdout; \
server { listen 80; location / { root /usr/share/nginx/html; } } }
"""


class Builder:
    def __init__(self, kit: Path, sources: Path) -> None:
        self._binaries = kit / "bin"
        self._debian = kit / "img/base"
        self._sources = sources
        self._layout = Layout(kit / "img/oci")

    def build(self) -> None:
        debian = self._layout.layer_from(self._debian)
        self._scratch_images()
        self._busybox_images()
        self._debian_images(debian)
        self._agnhost_images(debian)
        self._layout.write_index()

    def _binary(self, name: str, path: str = "", mode: int = 0o755) -> Entry:
        return file(path or name, self._binaries / name, mode)

    def _optional(self, name: str, path: str = "") -> list[Entry]:
        """A binary that only some sets of images have."""
        return [self._binary(name, path)] if (self._binaries / name).exists() else []

    def _scratch_images(self) -> None:
        layer, image = self._layout.layer, self._layout.image
        apiserver = layer(directory("tmp", 0o1777), *self._optional("sample-apiserver"))
        image(f"{E2E}/sample-apiserver:1.29.2", [apiserver], ["/sample-apiserver"])
        image(f"{REGISTRY}/pause:3.10.2", [layer(self._binary("pause"))], ["/pause"], user="65535:65535")

    def _busybox_images(self) -> None:
        layer, image = self._layout.layer, self._layout.image
        applets = subprocess.check_output([self._binaries / "busybox", "--list"], text=True).split()
        libraries = [f"{LIB}/{name}" for name in ("libc.so.6", "libresolv.so.2", "libm.so.6", "libtinfo.so.6")]
        busybox = layer(
            *map(directory, f"bin etc root home usr usr/bin usr/sbin var dev proc sys lib {LIB} lib64".split()),
            directory("tmp", 0o1777),
            self._binary("busybox", "bin/busybox"),
            *(file(path, self._debian / path, 0o755) for path in ["bin/bash", *libraries]),
            file("lib64/ld-linux-x86-64.so.2", self._debian / LIB / "ld-linux-x86-64.so.2", 0o755),
            file("etc/passwd", BUSYBOX_PASSWD),
            file("etc/group", BUSYBOX_GROUP),
            file("etc/nsswitch.conf", b"hosts: files dns\n"),
            *(symlink(f"bin/{applet}", "busybox") for applet in applets if applet != "busybox"),
            symlink("usr/bin/env", "../../bin/busybox"),
        )
        image(f"{E2E}/busybox:1.37.0-2", [busybox], cmd=["sh"])
        image(f"{E2E}/nonroot:1.5", [busybox], cmd=["sh"], user="1234")
        binaries = [*self._optional("etcd", "usr/local/bin/etcd"), *self._optional("etcdctl", "usr/local/bin/etcdctl")]
        etcd = layer(directory("usr/local"), directory("usr/local/bin"), *binaries)
        image(f"{REGISTRY}/etcd:3.7.0-0", [busybox, etcd], cmd=["etcd"])
        proxy = layer(*self._optional("socket-proxy", "hostpathplugin"))
        image(f"{REGISTRY}/sig-storage/hostpathplugin:v1.17.1", [busybox, proxy], ["/hostpathplugin"])
        plugin = layer(*self._optional("sample-device-plugin"))
        image(f"{E2E}/sample-device-plugin:1.8.0", [busybox, plugin], ["/sample-device-plugin"])

    def _debian_images(self, debian: Descriptor) -> None:
        layer, image = self._layout.layer, self._layout.image
        nginx = layer(file("usr/share/nginx/html/index.html", NGINX_PAGE), file("etc/nginx/nginx.conf", NGINX_CONFIG))
        for tag in ("1.27.0-2", "1.28.0-2"):
            image(f"{E2E}/nginx:{tag}", [debian, nginx], cmd=["nginx", "-g", "daemon off;"], ports=[80])
        image(f"{E2E}/glibc-dns-testing:2.1.1", [debian, layer(*self._optional("coredns"))], cmd=["bash"])
        image(f"{REGISTRY}/build-image/distroless-iptables:v0.9.9", [debian], cmd=["bash"])
        server = layer(*self._optional("regression-issue-74839"))
        image(f"{E2E}/regression-issue-74839:1.5", [debian, server], ["/regression-issue-74839"])
        setuid = layer(self._binary("nonewprivs", "usr/local/bin/nnp", 0o6755))
        image(f"{E2E}/nonewprivs:1.4", [debian, setuid], cmd=["nnp"])
        consumer = layer(
            self._binary("resource-consumer", "consumer"),
            directory("consume-cpu"),
            self._binary("consume-cpu", "consume-cpu/consume-cpu"),
        )
        image(f"{E2E}/resource-consumer:1.14", [debian, consumer], ["/consumer"], ports=[8080])

    def _agnhost_images(self, debian: Descriptor) -> None:
        layer, image = self._layout.layer, self._layout.image
        agnhost = layer(
            self._binary("agnhost"),
            symlink("agnhost-2", "agnhost"),
            directory("uploads", 0o777),
            *(file(name, self._sources / "agnhost/porter" / name) for name in ("localhost.crt", "localhost.key")),
            *self._optional("coredns"),
            symlink("usr/local/bin/iperf", "/usr/bin/iperf"),
            self._binary("busybox", "usr/local/bin/netstat"),
            file("etc/passwd", (self._debian / "etc/passwd").read_bytes() + AGNHOST_PASSWD),
            file("etc/group", (self._debian / "etc/group").read_bytes() + AGNHOST_GROUP),
        )
        for tag in ("2.66.1", "2.55"):
            image(f"{E2E}/agnhost:{tag}", [debian, agnhost], ["/agnhost"], ["pause"], ports=AGNHOST_PORTS)
        for site in ("kitten", "nautilus"):
            pages = layer(
                *(file(name, self._sources / site / "html" / name) for name in (f"{site}.jpg", "data.json")),
                # Upstream's images are based on Alpine.
                file("usr/lib/os-release", b'NAME="Alpine Linux"\nID=alpine\nVERSION_ID=3.22.0\n'),
                symlink("etc/os-release", "../usr/lib/os-release"),
            )
            image(f"{E2E}/{site}:1.8", [debian, agnhost, pages], ["/agnhost"], ["test-webserver"], ports=AGNHOST_PORTS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kit", type=Path, help="the output directory of build-images.sh")
    parser.add_argument("sources", type=Path, help="test/images in the Kubernetes Go module")
    arguments = parser.parse_args()
    Builder(arguments.kit, arguments.sources).build()


if __name__ == "__main__":
    main()
