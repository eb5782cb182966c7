"""Rude traffic, sent from inside a host's network namespace:

nsenter --net=/run/netns/NS python -m tests.support.cluster.badpeer VERB …

catch COUNT               prints that many gossip packets of the wire, in hex, one a line
packets ADDRESS PORT      sends each line of standard input (hex) as a datagram
stream ADDRESS PORT HOW   opens streams and misuses them: random, endless, half, hello, future;
                          prints how many the other side ended, of how many
silent ADDRESS PORT N     holds N streams open that say nothing, until standard input ends
"""

from __future__ import annotations

import random
import socket
import ssl
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

GOSSIP_PORT = 7946
STREAMS = 24  # below every limit of the listeners, so that each is heard out
END_WAIT_S = 20.0  # the listeners' own time-outs are 10 s and less
BYTES_MAX = 64 << 20  # of a stream "for ever": it must have been ended long before
ETH_P_IP, UDP = 0x0800, 17


def catch(count: int) -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_IP)) as wire:
        while count:
            packet = wire.recv(65535)
            start = (packet[0] & 15) * 4
            if packet[9] == UDP and struct.unpack_from(">H", packet, start + 2) == (GOSSIP_PORT,):
                print(packet[start + 8 :].hex(), flush=True)
                count -= 1


def packets(address: str, port: int) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        for line in sys.stdin:
            out.sendto(bytes.fromhex(line), (address, port))


def stream(address: str, port: int, how: str) -> None:
    with ThreadPoolExecutor(STREAMS) as pool:
        dice = map(random.Random, range(STREAMS))
        ended = pool.map(lambda rng: _misuse(address, port, how, rng), dice)
        print(f"{sum(ended)} of {STREAMS}")


def _misuse(address: str, port: int, how: str, rng: random.Random) -> bool:
    """Whether the other side ended it."""
    plain = socket.create_connection((address, port), timeout=END_WAIT_S)
    try:
        with _dressed(plain, how) as talk:
            if how == "endless":
                return _send_for_ever(talk)
            talk.sendall(_words(how, rng))
            while talk.recv(65536):
                pass
            return True
    except TimeoutError:
        return False
    except OSError:
        return True


def _dressed(plain: socket.socket, how: str) -> socket.socket:
    """As it is, or in TLS without a certificate, asking to join."""
    if how not in ("future", "hello"):
        return plain
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["edgek-join/1" if how == "future" else "edgek-sync/9"])
    return context.wrap_socket(plain)


def _words(how: str, rng: random.Random) -> bytes:
    if how == "half":  # a frame that says how long it is, and is not
        return struct.pack(">I", 5000) + b"x" * 10
    if how == "future":
        said = b'{"version": 99, "kind": "ask"}'
        return struct.pack(">I", len(said)) + said
    return rng.randbytes(4096)


def _send_for_ever(talk: socket.socket) -> bool:
    until, sent = time.monotonic() + END_WAIT_S, 0
    head = struct.pack(">I", 1 << 31)
    talk.sendall(head)
    while time.monotonic() < until and sent < BYTES_MAX:
        sent += talk.send(b"\0" * 65536)
    return False


def silent(address: str, port: int, count: int) -> None:
    held = []
    for _ in range(count):
        with suppress(OSError):
            held.append(socket.create_connection((address, port), timeout=5))
    print(len(held), flush=True)
    sys.stdin.read()


def main(verb: str, *args: str) -> None:
    match verb:
        case "catch":
            catch(int(args[0]))
        case "packets":
            packets(args[0], int(args[1]))
        case "stream":
            stream(args[0], int(args[1]), args[2])
        case "silent":
            silent(args[0], int(args[1]), int(args[2]))


if __name__ == "__main__":
    main(*sys.argv[1:])
