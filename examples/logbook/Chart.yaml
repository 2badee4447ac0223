apiVersion: v2
name: logbook
description: A small stateful application with PostgreSQL, a migration hook, a CronJob and an autoscaled nginx.
version: 0.1.0
