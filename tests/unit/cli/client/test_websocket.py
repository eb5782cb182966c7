"""Our client's WebSocket frames against wsproto's, both ways, however they are cut."""

import socket

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Ping, Pong

from edgek.client.failure import Failure
from edgek.client.websocket import WebSocket
from tests.conftest import examples


@pytest.fixture
def pair():
    client, server = socket.socketpair()
    with client, server:
        yield WebSocket(client), server


@settings(max_examples=examples(60))
@given(st.lists(st.binary(max_size=300), max_size=5), st.lists(st.integers(1, 40), min_size=1))
def test_messages_come_whole_however_the_bytes_are_cut(messages, cuts):
    server = Connection(ConnectionType.SERVER)
    data = b"".join(server.send(BytesMessage(data=m)) for m in messages)
    socket_, out, at, turn = WebSocket(None), [], 0, 0
    while at < len(data):
        step = cuts[turn % len(cuts)]
        out += socket_.feed(data[at : at + step])
        at, turn = at + step, turn + 1
    assert out == messages


def test_what_is_posted_never_waits_and_leaves_in_order(pair):
    client, raw = pair
    server, got = Connection(ConnectionType.SERVER), b""
    messages = [bytes([n]) * 100_000 for n in range(20)]  # far more than a socket holds
    for message in messages:
        client.post(message)
    assert client.has_unsent
    while len(got) < 2_000_000:
        server.receive_data(raw.recv(1 << 20))
        client.flush()
        got += b"".join(bytes(e.data) for e in server.events() if isinstance(e, BytesMessage))
    assert got == b"".join(messages)
    assert not client.has_unsent


def test_a_reader_that_left_is_no_error_of_who_posts(pair):
    client, raw = pair
    raw.close()
    client.post(b"x")
    assert not client.has_unsent


def test_fragments_are_joined_and_pings_answered(pair):
    client, raw = pair
    server = Connection(ConnectionType.SERVER)
    data = server.send(BytesMessage(data=b"one ", message_finished=False))
    data += server.send(Ping(payload=b"there?"))
    data += server.send(BytesMessage(data=b"two", message_finished=True))
    assert client.feed(data) == [b"one two"]
    server.receive_data(raw.recv(1000))
    assert any(isinstance(e, Pong) and e.payload == b"there?" for e in server.events())


def test_a_close_is_noticed(pair):
    client, raw = pair
    assert client.feed(Connection(ConnectionType.SERVER).send(CloseConnection(code=1000))) == []
    assert client.closed
    client.post(b"late")
    assert not client.has_unsent
    raw.close()
    with pytest.raises(Failure):
        client.receive()
