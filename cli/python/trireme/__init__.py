"""Kubernetes control planes for tests. They need neither root nor Docker."""

from .cluster import ApiError, Cluster
from .process import StartError, fork, server

__all__ = ["ApiError", "Cluster", "StartError", "fork", "server"]
