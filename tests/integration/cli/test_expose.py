"""`edgek expose --host` against a real socket."""

import pytest

from edgek.api.meta import ObjectKey
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

NGINX = "nginx.ingress.kubernetes.io/"


@pytest.fixture
async def edgek(tmp_path):
    async with serving() as world:
        await world.put_pod("web", labels={"app": "web"})
        yield Edgek(world, tmp_path)


def stored(edgek, kind):
    return edgek.world.store.get(ObjectKey(kind, "default", "web"))


async def test_one_line_publishes_a_site_behind_a_login(edgek):
    out = await edgek("expose", "pod/web", "--port=81", "--host=a.test", "--tls", "--login=family")
    assert "service/web exposed\ningress.networking.k8s.io/web exposed\n" in out
    ingress = stored(edgek, "Ingress")
    assert ingress["metadata"]["annotations"] == {
        f"{NGINX}ssl-redirect": "true",
        f"{NGINX}auth-type": "basic",
        f"{NGINX}auth-secret": "family",
    }
    assert ingress["spec"]["tls"] == [{"hosts": ["a.test"], "secretName": "web-tls"}]
    [path] = ingress["spec"]["rules"][0]["http"]["paths"]
    assert path["backend"] == {"service": {"name": "web", "port": {"number": 81}}}


async def test_a_refusal_creates_nothing_and_a_service_gets_only_an_ingress(edgek):
    for wrong in (["--host=a_b"], ["--host=a.test", "--login="], ["--tls"]):
        await edgek("expose", "pod/web", "--port=81", *wrong, code=1)
    assert (stored(edgek, "Service"), stored(edgek, "Ingress")) == (None, None)
    await edgek("expose", "pod/web", "--port=81")
    assert "in the clear" in await edgek("expose", "svc/web", "--host=a.test", "--login=family")
    assert stored(edgek, "Ingress")["spec"]["rules"][0]["host"] == "a.test"


async def test_a_node_port_beside_a_login_draws_a_warning(edgek):
    asked = ("expose", "pod/web", "--port=81", "--host=a.test", "--login=family", "--dry-run")
    assert "without the login" not in await edgek(*asked)
    assert "without the login" in await edgek(*asked, "--type=NodePort")


async def test_a_compose_service_without_ports_is_told_what_to_add_to_its_file(edgek, tmp_path):
    file, asked = tmp_path / "compose.yaml", ("--port=81", "--host=a.test", "--login=us", "-nshop")
    file.write_text("name: shop\nservices: {web: {image: x}}")
    await edgek("apply", "-f", str(file))
    said = await edgek("expose", "deploy/web", *asked, code=1)
    assert said == await edgek("expose", "svc/web", *asked, code=1)
    file.write_text(f"name: shop\nservices: {{web: {{image: x, {said.split('`')[1]}}}}}")
    await edgek("apply", "-f", str(file))
    (ingress,) = edgek.world.store.list("Ingress", "shop").docs
    (rule,) = ingress["spec"]["rules"]
    assert rule["host"] == "a.test"
    assert rule["http"]["paths"][0]["backend"]["service"]["port"] == {"number": 81}
    assert ingress["metadata"]["annotations"][f"{NGINX}auth-secret"] == "us"
