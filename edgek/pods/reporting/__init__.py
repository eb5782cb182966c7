"""Computes and writes what is reported of a pod: its status and its usage."""
