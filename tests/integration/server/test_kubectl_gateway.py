"""Real kubectl with both versions of Gateway API."""

from tests.support.objects.gatewaykit import HTTP, gateway, grant, route
from tests.support.server.kubectl import kubectl, pytestmark  # noqa: F401


async def test_apply_and_get(kubectl):  # noqa: F811
    async def apply(to, *how):
        objects = gateway(HTTP.replace("80", "8000")), route(), grant("g", "Gateway", "a", to)
        kubectl.manifest.write_text("".join(f"---\n{each}\n" for each in objects))
        return await kubectl("apply", *how, "-f", str(kubectl.manifest))

    assert "not HTTP on port 8000" in await apply("kind: Secret")
    assert "/g configured" in await apply("kind: Secret, name: a")
    await apply("kind: Secret, name: b", "--server-side", "--force-conflicts")
    assert "Secret/b" in await kubectl("get", "gateway-api")
    older = "referencegrants.v1beta1.gateway.networking.k8s.io/g"
    await kubectl("patch", older, "--type=merge", "-p", '{"metadata":{"labels":{"a":"b"}}}')
    found = await kubectl("get", older, "-o", "jsonpath={.apiVersion}")
    assert found == "gateway.networking.k8s.io/v1beta1"
