"""Kubernetes' workloads and their clients on real hosts."""
