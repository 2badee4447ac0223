database:
  # Needs sh and PostgreSQL's binaries in PATH, and a user with this ID.
  image: postgres:17
  user: 999
  storage: 1Gi

# How often an entry is added to the logbook.
schedule: "* * * * *"

web:
  image: nginx:1.28
  cpu: 10m
  minReplicas: 1
  maxReplicas: 3
  # The average CPU use to aim for, in percent of `cpu`.
  utilization: 50
