"""Keeps the cluster at what the repositories of its GitSources say.

task.py        polls on each GitSource's home node, and writes its status
repository.py  reads the objects of a commit
applier.py     applies them by the file drop's rules, and finds drift
"""
