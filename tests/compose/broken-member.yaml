# Overrides docker-compose.yml so that one store member fails to start.
services:
  store-1:
    command: [exit 1]
