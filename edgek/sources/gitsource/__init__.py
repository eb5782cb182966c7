"""Keeps the cluster at what the repositories of its GitSources say, by the file drop's rules."""
