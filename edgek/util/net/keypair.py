"""Gives a TLS context a certificate and key that are in memory. `ssl` reads only files."""

from __future__ import annotations

import os
import ssl
from contextlib import ExitStack


def load_key_pair(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Pass both through pipes, so that the key touches no disk. Raises OSError."""
    with ExitStack() as stack:
        paths = []
        for data in (certificate, key):
            source, sink = os.pipe()
            stack.callback(os.close, source)
            with open(sink, "wb", buffering=0):
                os.set_blocking(sink, False)
                if os.write(sink, data) < len(data):
                    raise OSError("the certificate or key is too large")
            paths.append(f"/dev/fd/{source}")
        context.load_cert_chain(paths[0], paths[1], password=b"")  # Never prompt for one.
