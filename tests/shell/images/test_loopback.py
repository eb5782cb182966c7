"""The registry through which Podman reads and writes layers, and the files of transfers."""

import base64
import gzip
import hashlib
import os

import pytest
import trio

from edgek.host.runtime.podman import loopback
from edgek.images.peers import spool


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


CONTENT = bytes(3 * spool.STEP_BYTES) + b"end"
DIGEST = f"sha256:{hashlib.sha256(CONTENT).hexdigest()}"
PACKED = gzip.compress(CONTENT)


@pytest.mark.parametrize("step", [7, 1000, len(PACKED)])
def test_a_layer_is_verified_only_when_it_is_whole(tmp_path, step):
    incoming = spool.Incoming(tmp_path / "blob", DIGEST, compressed=True)
    for at in range(0, len(PACKED), step):
        assert incoming.verified() is None
        incoming.append(PACKED[at : at + step])
    assert incoming.verified().digest == f"sha256:{hashlib.sha256(PACKED).hexdigest()}"


@pytest.mark.parametrize("parts", [[PACKED + PACKED], [PACKED, PACKED], [b"not gzip"]])
def test_other_bytes_are_refused_and_removed(tmp_path, parts):
    incoming = spool.Incoming(tmp_path / "blob", DIGEST, compressed=True)
    with pytest.raises(spool.Corrupt):
        list(map(incoming.append, parts))
    assert incoming.verified() is None
    assert not list(tmp_path.iterdir())


def test_only_abandoned_files_are_swept(tmp_path):
    for name in ("old", "new"):
        (tmp_path / name).touch()
    os.utime(tmp_path / "old", (0, 0))
    spool.sweep(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["new"]
