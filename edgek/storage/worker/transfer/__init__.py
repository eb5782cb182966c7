"""The worker's jobs that send and receive a copy, and that keep its generations on a disk."""
