"""The cluster's DNS server. It resolves Services and pods, and forwards all other names.

`message` is the wire format, `zone` finds records, `answers` builds replies and `cache` keeps
upstream responses; these are pure. `forward`, `responder` and `task` do the I/O.
"""
