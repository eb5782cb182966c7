"""Whole gossip packets for tests. The agent fills its own, message by message."""

from edgek.cluster.gossip.messages import Packet, encode, encode_header


def encode_packet(packet: Packet) -> bytes:
    return encode_header(packet.sender, packet.instance) + b"".join(map(encode, packet.messages))
