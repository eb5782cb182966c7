"""The machine itself, with no knowledge of other hosts.

It may import `api`, `util`, `config` and `errors`.
"""
