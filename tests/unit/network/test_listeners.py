"""A namespace's listeners are found with few reads, because each one is costly for the kernel."""

import socket
from contextlib import ExitStack

from edgek.network.ports import listeners


def test_a_table_of_several_pages_is_read_to_its_end():
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(100)]
        _, on_loopback = listeners.tcp_listeners(listeners.PROC)
        assert {server.getsockname()[1] for server in servers} <= on_loopback


def test_the_table_of_a_family_without_sockets_is_not_read(tmp_path):
    row = "0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 7 1"
    (tmp_path / "tcp").write_text(f"sl local_address\n{row}\n")
    (tmp_path / "sockstat").write_text("sockets: used 1\nTCP: inuse 1 orphan 0\nUDP: inuse 0\n")
    (tmp_path / "tcp6").mkdir()  # To read it would fail.
    (tmp_path / "sockstat6").write_text("TCP6: inuse 0\nUDP6: inuse 0\n")
    assert listeners.tcp_inodes(tmp_path) == {80: {7}}
