"""The Kubernetes-style HTTP API, served on a unix socket and to other members.

    bytes --connection--> Request --app.handle--> Reply | Stream | Upgrade --connection--> bytes

`task.py` and `http/` handle sockets and HTTP, and know nothing about objects. The handlers in
`rest/`, `native/` and `streams/` take a `Context`, an `ApiRoute` and a `Request`. They raise the
errors of `edgek.errors`, which `app.py` turns into Status documents.

`dashboard/` serves the live page. The package may import `sources` and those below that.
"""
