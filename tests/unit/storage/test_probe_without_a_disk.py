"""A repository can be tried while the disk of one project is absent."""

from types import SimpleNamespace

from edgek.errors import Unavailable
from edgek.storage.backup import probing


async def test_an_absent_disk_is_left_out(monkeypatch):
    def reach(path):
        if path.startswith("/mnt/usb"):
            raise Unavailable("the granted folder is not mounted")
        return path

    async def node_volumes(_context):
        return SimpleNamespace(reach=reach)

    async def run(_start, _argv, feed):
        sent = []

        async def send(data):
            sent.append(data)

        await feed(send)
        return 0, sent[0], ""

    monkeypatch.setattr(probing, "node_volumes", node_volumes)
    monkeypatch.setattr(probing.programs, "run", run)
    volumes = [SimpleNamespace(path=lambda path=path: path) for path in ("/mnt/usb/a", "/srv/b")]
    context = SimpleNamespace(
        config=SimpleNamespace(node_name="pi"),
        cache=SimpleNamespace(snapshot=SimpleNamespace(indexed=lambda *_: volumes)),
        pod_io=SimpleNamespace(start_as_root=None),
    )
    access = SimpleNamespace(repository="/backups", secret={})
    job = await probing.probe(context, access, create=False)
    assert job["volumes"] == ["/srv/b"]
