# Real binaries for the tests, from Debian's packages.

FROM debian:trixie-slim AS registry
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends apache2-utils docker-registry nginx \
    && rm -rf /var/lib/apt/lists/* \
    && htpasswd -Bbc /etc/htpasswd tester password \
    && printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: /data}}\n' > /etc/registry.yaml \
    && printf 'http: {addr: ":443", tls: {certificate: /tls/tls.crt, key: /tls/tls.key}}\n' >> /etc/registry.yaml
VOLUME /data
CMD ["docker-registry", "serve", "/etc/registry.yaml"]

# nginx with only the files that it needs, so that a push and a pull take a second.
FROM registry AS nginx-files
RUN mkdir -p /image/run \
    && sed -i '/listen \[::\]/d' /etc/nginx/sites-available/default \
    && cp -rL --parents /usr/sbin/nginx $(ldd /usr/sbin/nginx | grep -o '/[^ ]*') \
        /etc/nginx /etc/passwd /etc/group /var/www /var/lib/nginx /var/log/nginx /image

FROM scratch AS nginx
COPY --from=nginx-files /image /
CMD ["/usr/sbin/nginx", "-g", "daemon off;"]
