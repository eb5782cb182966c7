"""Receives the packets that the chain `asleep` logs. Source: linux/netfilter/nfnetlink_log.h."""

from __future__ import annotations

import errno
import os
import socket
import struct
from contextlib import closing

from edgek.errors import NetworkUnavailable
from edgek.network.nftables.balancing import LOG_GROUP, Hold, count_chain, hold_chain_id
from edgek.network.nftables.expressions import Program
from edgek.network.nftables.kernel import KernelTable
from edgek.network.nftables.nfnl import (
    ACK,
    NETLINK_NETFILTER,
    NLMSG_ERROR,
    READ_BYTES_MAX,
    REQUEST,
    SO_RCVBUFFORCE,
    attr,
    attrs,
    error_of,
    grow_buffer,
    messages,
)

PACKET, CONFIG = 4 << 8, 4 << 8 | 1  # messages of NFNL_SUBSYS_ULOG
CFG_CMD, CFG_MODE, CFG_QTHRESH = 1, 2, 5
BIND, COPY_PACKET, PAYLOAD = 1, 2, 9
COPY_BYTES = 256  # enough for the headers
BUFFER_BYTES = 1 << 20  # holds a whole burst
READS_MAX = 256  # at a time, so that other tasks get their turn
IPV6_OPTIONS = (0, 43, 60)  # hop-by-hop, routing and destination headers

Destination = tuple[bytes, int, int]  # address (4 or 16 bytes), protocol and port


def check_support(prefix: bytes) -> None:
    """Raise NetworkUnavailable if the kernel would reject the chain. Changes nothing."""
    chain = count_chain(hold_chain_id(Hold.ASLEEP), prefix)
    try:
        with closing(KernelTable()) as table:
            table.try_out(Program("trial", (chain,), prefix))
    except (NetworkUnavailable, OSError) as error:
        raise NetworkUnavailable(
            "the kernel rejects the rule that logs packets",
            hint="load the modules nft_log, nft_limit and nfnetlink_log",
        ) from error


class PacketLog:
    """A non-blocking socket to wait on. Raises NetworkUnavailable."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        try:
            self.socket = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
            try:
                self._bind()
            except OSError:
                self.socket.close()
                raise
        except OSError as error:
            taken = error.errno in (errno.EPERM, errno.EBUSY)
            raise NetworkUnavailable(
                f"listen to nflog group {LOG_GROUP}: {error.strerror}",
                hint="another program may be using that group" if taken else "",
            ) from error

    def close(self) -> None:
        self.socket.close()

    def read(self) -> set[Destination]:
        """Return where the packets logged since the last call were going. Never blocks."""
        found: set[Destination] = set()
        for _ in range(READS_MAX):
            try:
                data = self.socket.recv(READ_BYTES_MAX)
            except BlockingIOError:
                break
            except OSError:
                continue  # ENOBUFS: some were lost, and their clients will send them again
            found |= _destinations(data)
        return found

    def _bind(self) -> None:
        grow_buffer(self.socket, SO_RCVBUFFORCE, socket.SO_RCVBUF, BUFFER_BYTES)
        body = (
            struct.pack(">BBH", socket.AF_UNSPEC, 0, LOG_GROUP)
            + attr(CFG_CMD, bytes([BIND]))
            + attr(CFG_MODE, struct.pack(">IBx", COPY_BYTES, COPY_PACKET))
            + attr(CFG_QTHRESH, struct.pack(">I", 1))  # Otherwise packets queue for a second.
        )
        self.socket.send(struct.pack("=IHHII", 16 + len(body), CONFIG, REQUEST | ACK, 1, 0) + body)
        while True:  # The reply is already queued, possibly behind packets.
            for type_, _, _, reply in messages(memoryview(self.socket.recv(READ_BYTES_MAX))):
                if type_ == NLMSG_ERROR:
                    if code := error_of(reply):
                        raise OSError(code, os.strerror(code))
                    return


def _destinations(data: bytes) -> set[Destination]:
    packets = (
        bytes(dict(attrs(body[4:])).get(PAYLOAD, b""))
        for type_, _, _, body in messages(memoryview(data))
        if type_ == PACKET
    )
    return {found for packet in packets if (found := destination(packet)) is not None}


def destination(packet: bytes) -> Destination | None:
    """Read an IP packet's headers. Return None if they are cut off."""
    try:
        if packet[0] >> 4 == 4:
            address, protocol, at = packet[16:20], packet[9], (packet[0] & 15) * 4
        else:
            address, protocol, at = packet[24:40], packet[6], 40
            while protocol in IPV6_OPTIONS:
                protocol, at = packet[at], at + 8 + 8 * packet[at + 1]
        return address, protocol, packet[at + 2] << 8 | packet[at + 3]
    except IndexError:
        return None
