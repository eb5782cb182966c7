"""Pulls, imports, transfers and garbage-collects this node's images, and checks their tags.

It may import `status` and the packages below that.
"""
