"""Verbs that change or follow the version that a workload runs."""
