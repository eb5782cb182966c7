"""`edgek image` and the registry settings: a real agent, Podman and registry in a network
namespace that has only loopback."""

from __future__ import annotations

import gzip
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from edgek.images.architectures import OWN
from tests.integration.pods.real_pods import Node, background, until
from tests.support.pods import archives
from tests.support.pods.podman_host import PodmanHost, root_archive

pytestmark = [pytest.mark.podman, pytest.mark.timeout(240)]
PLAIN, PRIVATE = "127.0.0.1:5000", "127.0.0.1:5443"
HTPASSWD = (
    "me:$2b$04$ux8HHuGTZwLVaMqnrPHEzOKklAxVL6Y3SsZZE.y/a4EMZUbmyllSq"  # password: open sesame
)


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    netns = f"edgek-test-images-{os.getpid()}"
    with ExitStack() as stack:
        host = stack.enter_context(PodmanHost("verbs"))
        subprocess.run(["ip", "netns", "add", netns], check=True)
        stack.callback(subprocess.run, ["ip", "netns", "del", netns], check=True)
        subprocess.run(["ip", "-n", netns, "link", "set", "lo", "up"], check=True)
        yield Node(host, netns)


def test_import_list_and_remove(node, tmp_path):
    with node.agent(restart_backoff_s=3600, pull_backoff_max_s=3600):
        node.pod("web", "myapp")
        assert "edgek image push myapp" in node.outcome("web")
        file = tmp_path / "myapp.tar.gz"
        file.write_bytes(gzip.compress(archives.docker("myapp:latest"), 1))
        assert "docker.io/library/myapp:latest imported" in node.edgek("image", "import", str(file))
        until(lambda: "running" in node.container("web")["state"])

        node.edgek("image", "import", "-", data=archives.oci("reg.example/a:1", "b:2"))
        large = archives.tar({"zeros": bytes(12 << 20)})  # more than other requests may have
        node.edgek("image", "import", "--name", "c", "-", data=archives.docker(layer=large))
        imported = node.imported()
        hub = [f"docker.io/library/{name}" for name in ("b:2", "c:latest", "myapp:latest")]
        assert sorted(imported) == [*hub, "reg.example/a:1"]

        damaged = archives.docker("d:1", layer=archives.tar({"f": b"good"}))
        for data, words in (
            (archives.docker(), "--name"),
            (root_archive(), "not an image archive"),
            (archives.docker("d:1")[:500_000], "cut short"),
            (b"text" * (2 << 20), "not a tar archive"),
            (damaged.replace(b"good", b"evil"), "damaged"),
            (b"", "empty"),
        ):
            assert words in node.refusal("image", "import", "-", data=data)
        assert node.imported() == imported

        assert "used by default/web" in node.refusal("image", "rm", "myapp")
        assert "no such image" in node.refusal("image", "rm", "c:1", "c")
        node.edgek("delete", "pod", "web")
        until(lambda: "default/web" not in node.edgek("image", "ls", "-o", "json"))
        node.edgek("image", "rm", "myapp", imported["reg.example/a:1"][7:19])
        assert node.imported() == {}


def test_archives_of_buildx_are_imported_for_each_architecture(node):
    with node.agent():
        foreign = node.run("image", "import", "-", data=archives.buildx("e:1", "linux/s390x"))
        assert (foreign.returncode, b"e:1 is for s390x" in foreign.stderr) == (0, True)
        data = archives.buildx("f:1", f"linux/{OWN}", "linux/s390x")
        both = node.run("image", "import", "-", data=data)
        assert both.stderr == b""
        assert {line.split()[-1] for line in both.stdout.decode().splitlines()} == {OWN, "s390x"}
        node.edgek("image", "import", "-", data=archives.buildx("g:1", f"linux/{OWN}"))
        node.pod("both", "f:1")
        assert node.outcome("both") == "running"


def test_push_takes_the_image_from_the_callers_podman(node, tmp_path):
    with PodmanHost("caller") as caller, node.agent():
        podman = [*caller.prefix(net_admin=False), "podman"]
        wrapper = tmp_path / "podman"
        wrapper.write_text(f'#!/bin/sh\nPATH={os.environ["PATH"]} exec {" ".join(podman)} "$@"\n')
        wrapper.chmod(0o755)
        caller.podman("tag", "localhost/edgek-test:1", "built")
        said = node.edgek("image", "push", "built", path=str(tmp_path))
        assert "image localhost/built:latest imported" in said
        said = node.refusal("image", "push", "other", path=str(tmp_path))
        assert "podman says:" in said
        assert "docker is not installed" in said
        node.edgek("image", "rm", "built")


@pytest.fixture
def registries(node, tmp_path) -> Iterator[Callable[[], None]]:
    """Two that serve the same images: one in plain HTTP, one with an own CA and a password."""
    if lacking := [p for p in ("docker-registry", "skopeo", "openssl") if not shutil.which(p)]:
        pytest.skip(f"not installed: {', '.join(lacking)}")
    certificate, key = node.host.home / "ca.crt", tmp_path / "key"
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
         "-nodes", "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1",
         "-keyout", key, "-out", certificate],
        check=True, capture_output=True,
    )  # fmt: skip
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    private = {
        "http": {"addr": PRIVATE, "tls": {"certificate": str(certificate), "key": str(key)}},
        "auth": {"htpasswd": {"realm": "test", "path": str(tmp_path / "htpasswd")}},
    }
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "data")}}
    with ExitStack() as stack:
        for number, own in enumerate(({"http": {"addr": PLAIN}}, private)):
            file = tmp_path / f"{number}.yaml"
            file.write_text(json.dumps({"version": "0.1", "storage": storage, **own}))
            stack.enter_context(background(*node.inside, "docker-registry", "serve", str(file)))
        for name in ("library/mirrored:1", "broker:1", "secret:latest"):
            (tmp_path / "image.tar").write_bytes(archives.docker(name))
            copy = [*node.inside, "skopeo", "copy", "--dest-tls-verify=false"]
            copy += [f"docker-archive:{tmp_path}/image.tar", f"docker://{PLAIN}/{name}"]
            until(lambda copy=copy: subprocess.run(copy, capture_output=True).returncode == 0)
        yield stack.close


@pytest.mark.long
def test_registry_settings_and_what_a_registry_refuses(node, registries):
    stop_registries = registries
    with node.agent(
        registries_insecure=[PLAIN],
        registry_mirrors=[f"docker.io={PLAIN}"],
        registry_cas=[f"{PRIVATE}={node.host.home}/ca.crt"],
    ):
        node.edgek(
            "create", "secret", "docker-registry", "login", "--docker-server", PRIVATE,
            "--docker-username", "me", "--docker-password-stdin", data=b"open sesame\n",
        )  # fmt: skip
        login = {"imagePullSecrets": [{"name": "login"}]}
        node.pod("mirrored", "mirrored:1")
        node.pod("plain", f"{PLAIN}/broker:1")
        node.pod("private", f"{PRIVATE}/secret:latest", **login)
        assert [node.outcome(pod) for pod in ("mirrored", "plain", "private")] == ["running"] * 3
        inspect = [*node.inside, "skopeo", "inspect", "--tls-verify=false"]
        digest = json.loads(subprocess.check_output([*inspect, f"docker://{PLAIN}/broker:1"]))
        assert node.container("plain")["imageID"] == f"{PLAIN}/broker@{digest['Digest']}"

        node.pod("short", "broker:1")
        assert f"this host has {PLAIN}/broker:1" in node.outcome("short")
        node.pod("stranger", f"{PRIVATE}/secret:latest")
        assert "store a login as `edgek help images` shows" in node.outcome("stranger")

    with node.agent():
        node.pod("plain", f"{PLAIN}/secret:latest")
        node.pod("untrusted", f"{PRIVATE}/broker:1", **login)
        assert f'registries_insecure = ["{PLAIN}"]' in node.outcome("plain")
        assert f'registry_cas = ["{PRIVATE}=' in node.outcome("untrusted")
        stop_registries()
        node.pod("offline", f"{PRIVATE}/secret:latest", **login)
        assert node.outcome("offline") == "running"
