"""The parts of httpcore that `http_client` uses. The whole library, with HTTP/2, takes 2 MB."""

import logging

from edgek.util.lazy_import import defer

defer("httpcore")
defer("httpcore._async")

from httpcore._async.connection_pool import AsyncConnectionPool
from httpcore._exceptions import NetworkError, ProtocolError, ProxyError
from httpcore._models import URL, Proxy, Request, Response

__all__ = [
    "URL",
    "AsyncConnectionPool",
    "NetworkError",
    "ProtocolError",
    "Proxy",
    "ProxyError",
    "Request",
    "Response",
]

logging.getLogger("httpcore").setLevel(logging.WARNING)  # Its debug lines quote headers.
