"""The answers of edgek's own routes, as types that the server builds and the client returns.

They import only `typing` and each other, so that commands start quickly. Times are in RFC 3339.
"""
