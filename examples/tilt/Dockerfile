FROM busybox:1.37.0
COPY index.html /www/
CMD ["busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
