"""Podman is silent while it unpacks a layer, which must count as progress."""

import subprocess

import pytest
import trio

from edgek.host.runtime.podman import pullstream


def unpacker(name):
    return subprocess.Popen([name], executable="cat", stdin=subprocess.PIPE)


@pytest.mark.real_clock
async def test_unpacking_is_progress_and_other_silence_is_not(tmp_path, nursery, monkeypatch):
    monkeypatch.setattr(pullstream, "LOOK_S", 0.01)
    monkeypatch.setattr(pullstream, "_UNPACKERS", (f"{tmp_path}\0".encode(),))  # no real pull's
    monkeypatch.chdir(tmp_path)
    told, thrice = [], trio.Event()

    def progress(more):
        told.append(more)
        if told.count(True) == 3:
            thrice.set()

    with trio.socket.socket(trio.socket.AF_UNIX) as podman:
        await podman.bind("s")
        podman.listen()
        nursery.start_soon(pullstream.pull, "s", "reg.test/web:1", progress)
        with (await podman.accept())[0] as peer, trio.fail_after(30):
            await peer.send(b'HTTP/1.1 200 OK\r\n\r\n{"status": "Downloading", "id": "a"}\n')
            await trio.sleep(0.2)
            assert told in ([], [True])
            with unpacker(tmp_path):
                await thrice.wait()
            nursery.cancel_scope.cancel()
