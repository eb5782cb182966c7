"""Tells people each cause that keeps the cluster from settling, and when it is over."""
