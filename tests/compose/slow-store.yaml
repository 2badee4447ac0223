# Overrides docker-compose.yml so that the API servers reach the store through the proxies of slow_store.rs.
services:
  apiserver:
    extra_hosts: ["store-1:10.87.254.1", "store-2:10.87.254.2", "store-3:10.87.254.3"]
