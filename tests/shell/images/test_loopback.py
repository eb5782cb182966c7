"""The registry through which Podman reads and writes layers, and the files of transfers."""

import base64
import gzip
import hashlib
import os

import pytest
import trio

from edgek.errors import NotFound
from edgek.images.peers import spool
from edgek.runtime.podman import loopback


async def get(registry, password):
    host, port = registry.address.split(":")
    login = base64.b64encode(f"{loopback.USER}:{password}".encode()).decode()
    header = f"Authorization: Basic {login}\r\n" if password else ""
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(f"GET /v2/ HTTP/1.1\r\nHost: x\r\n{header}\r\n".encode())
        return int(b"".join([data async for data in stream]).split()[1])


async def test_only_the_password_opens_it_and_only_during_the_block():
    async def answer(http, _method, _path):
        await http.respond(200)

    async with loopback.registry(answer) as registry, loopback.registry(answer) as other:
        assert registry.address.startswith("127.0.0.1:")
        assert await get(registry, "") == 401
        assert await get(registry, other.login.password) == 401
        assert await get(registry, registry.login.password) == 200
    with pytest.raises(OSError):
        await get(registry, registry.login.password)


async def test_an_error_of_the_handler_ends_the_block_before_the_client_can_notice():
    async def answer(_http, _method, _path):
        raise NotFound("the cause")

    for _ in range(20):
        with pytest.raises(NotFound, match="the cause"):
            async with loopback.registry(answer) as registry:
                await get(registry, registry.login.password)  # It fails on an empty answer.


CONTENT = bytes(3 * spool.STEP_BYTES) + b"end"
DIGEST = f"sha256:{hashlib.sha256(CONTENT).hexdigest()}"
PACKED = gzip.compress(CONTENT)


@pytest.mark.parametrize("step", [7, 1000, len(PACKED)])
def test_a_layer_is_read_while_it_grows_and_verified_only_when_it_is_whole(tmp_path, step):
    incoming = spool.Incoming(tmp_path / "blob", DIGEST, compressed=True)
    reader, pieces = spool.Reader(incoming), []
    for at in range(0, len(PACKED), step):
        assert not incoming.verified()
        assert reader.read() == b""
        incoming.append(PACKED[at : at + step])
        pieces += iter(reader.read, b"")
        assert sum(map(len, pieces)) == incoming.content_size
    assert incoming.verified()
    assert b"".join(pieces) == CONTENT
    assert max(map(len, pieces)) <= spool.STEP_BYTES


def test_a_reader_does_not_continue_in_a_layer_that_was_started_anew(tmp_path):
    incoming = spool.Incoming(tmp_path / "blob", DIGEST, compressed=True)
    reader = spool.Reader(incoming)
    incoming.append(gzip.compress(b"other"))
    assert reader.read() == b"other"
    incoming.discard()
    incoming.append(PACKED)
    with pytest.raises(spool.Corrupt):
        reader.read()


@pytest.mark.parametrize("parts", [[PACKED + PACKED], [PACKED, PACKED], [b"not gzip"]])
def test_other_bytes_are_refused_and_removed(tmp_path, parts):
    incoming = spool.Incoming(tmp_path / "blob", DIGEST, compressed=True)
    with pytest.raises(spool.Corrupt):
        list(map(incoming.append, parts))
    assert not incoming.verified()
    assert not list(tmp_path.iterdir())


def test_only_podmans_folders_from_before_the_boot_are_swept(tmp_path, monkeypatch):
    monkeypatch.setattr(spool, "PODMAN_TEMPORARY", tmp_path)
    kept = ["storage1", "storage123456789", "storage2345678901.old"]
    for name in (*kept, "storage3456789012", "container_images_storage456789012"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "1").touch()
        os.utime(tmp_path / name, None if name == "storage123456789" else (0, 0))
    spool.sweep(tmp_path / "incoming")
    assert sorted(path.name for path in tmp_path.iterdir()) == kept


def test_only_abandoned_files_are_swept(tmp_path, monkeypatch):
    monkeypatch.setattr(spool, "PODMAN_TEMPORARY", tmp_path / "absent")
    for name in ("old", "new"):
        (tmp_path / name).touch()
    os.utime(tmp_path / "old", (0, 0))
    spool.sweep(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["new"]
