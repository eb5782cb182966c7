"""Connects to a node's TLS port, and explains what goes wrong."""

from __future__ import annotations

import select
import socket
import ssl
import threading
from contextlib import suppress
from functools import lru_cache

from edgek.client.failure import Failure
from edgek.client.kubeconfig import Remote
from edgek.util.net.keypair import load_key_pair

CONNECT_TIMEOUT_S = 10.0
READ_BYTES = 65_536  # This is more than a TLS record, so a read leaves nothing decrypted behind.
_OTHER_CLUSTER = "the kubeconfig may be for another cluster; edgek user create prints a new one"


def connect(remote: Remote) -> socket.socket:
    """Raises Failure."""
    context, action = _context(remote), f"connect to {remote.url}"
    try:
        with socket.create_connection((remote.host, remote.port), CONNECT_TIMEOUT_S) as plain:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            return context.wrap_socket(plain, server_hostname=remote.server_name)
    except ssl.SSLCertVerificationError as error:
        message = f"{action}: the server's certificate is not trusted: {error.verify_message}"
        raise Failure(message, _OTHER_CLUSTER) from error
    except ssl.SSLError as error:
        hint = "check that this is the api_port of an edgek node"
        raise Failure(f"{action}: the TLS handshake failed ({error.reason})", hint) from error
    except ConnectionRefusedError as error:
        hint = "the port is open only while the agent runs and a user exists; try another --context"
        raise Failure(f"{action}: connection refused", hint, reason="ServiceUnavailable") from error
    except (OSError, ValueError) as error:
        raise Failure(
            f"{action}: {getattr(error, 'strerror', None) or error}",
            f"check the node's address and that its firewall allows TCP port {remote.port}, or "
            "try another --context",
            reason="ServiceUnavailable",
        ) from error


def refusal(remote: Remote, error: OSError | None) -> Failure | None:
    """In TLS 1.3, a client learns only after the handshake that its certificate was refused."""
    reason = str(getattr(error, "reason", ""))
    if not any(word in reason for word in ("UNKNOWN_CA", "CERTIFICATE", "DECRYPT_ERROR")):
        return None
    message = f"connect to {remote.url}: the server refused the client certificate ({reason})"
    return Failure(message, _OTHER_CLUSTER, reason="Unauthorized")


@lru_cache(1)
def _context(remote: Remote) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if remote.authority:
            context.load_verify_locations(cadata=remote.authority.decode("ascii"))
        elif remote.insecure:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        else:
            context.load_default_certs()
        if remote.certificate:
            load_key_pair(context, remote.certificate, remote.key)
    except (OSError, ValueError) as error:
        raise Failure(
            f"read kubeconfig: a certificate or key for {remote.url} is damaged ({error})",
            "copy the whole file again, or create the user again",
        ) from error
    return context


def unwrapped(secure: socket.socket) -> socket.socket:
    """Return a plain socket that a thread connects to `secure`.

    Sessions use `select` and trio on their socket, and neither works on a TLS socket."""
    ours, theirs = socket.socketpair()
    threading.Thread(target=_relay, args=(secure, ours), daemon=True).start()
    return theirs


def _relay(secure: socket.socket, plain: socket.socket) -> None:
    """Copy both ways, until one side has ended and the other has got all that it sent."""
    other = {secure: plain, plain: secure}
    unsent = {secure: b"", plain: b""}  # By the socket to send it to.
    with secure, plain, suppress(OSError):
        secure.setblocking(False)
        plain.setblocking(False)
        while True:
            sources = [source for source in other if not unsent[other[source]]]
            readable, writable, _ = select.select(sources, [s for s in other if unsent[s]], [])
            for source in readable:
                with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    if not (data := source.recv(READ_BYTES)):
                        return
                    unsent[other[source]] = data
            for sink in writable:
                try:
                    unsent[sink] = unsent[sink][sink.send(unsent[sink]) :]
                except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
                    pass
                except OSError:  # That side has closed, but its last message may be unread.
                    unsent[sink] = b""
