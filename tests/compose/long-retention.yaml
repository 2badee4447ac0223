# Overrides docker-compose.yml so that the recorder keeps the records of a fixture, however old it is.
services:
  recorder:
    entrypoint: [trireme-recorder, --retention=876000h]
