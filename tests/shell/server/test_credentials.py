"""The Secrets of objects that only an administrator may write are closed to everybody else."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.stored import saved_config
from edgek.cluster.store.api import Create
from tests.support.server.rolekit import NATIVE, binding, cluster, doc, path, pod, rule, workload

ACME = {"server": "https://ca.invalid/", "privateKeySecretRef": {"name": "c"}}
REF = {"secretRef": {"name": "c"}}
NOTIFIER = doc("Notifier", spec={"webhook": {"url": {"name": "c", "key": "k"}}})
USERS = [
    ("kube-system", doc("BackupSchedule", spec={"repository": "/mnt/b", **REF})),
    ("kube-system", doc("GitSource", spec={"url": "https://git.invalid/site", **REF})),
    ("cert-manager", doc("ClusterIssuer", spec={"ca": {"secretName": "c"}})),
    ("shop", doc("Issuer", spec={"acme": ACME | {"solvers": [{"http01": {"ingress": {}}}]}})),
    ("shop", NOTIFIER),
]


def secret(name, namespace="shop", meta=None):
    return doc("Secret", name, namespace, meta, stringData={"k": "v"})


def naming(at):
    yield pod("a", at, volumes=[{"name": "v", "secret": {"secretName": "c"}}])
    yield pod("a", at, {"envFrom": [REF]})
    yield workload("CronJob", "a", at, container={"envFrom": [REF]})
    yield doc("ServiceAccount", "a", at, imagePullSecrets=[{"name": "c"}])
    yield doc("Issuer", "a", at, spec={"ca": {"secretName": "c"}})
    asked = {"secretName": "c", "dnsNames": ["a.test"], "issuerRef": {"name": "a"}}
    yield doc("Certificate", "a", at, spec=asked)
    yield doc("Middleware", "a", at, spec={"basicAuth": {"secret": "c"}})
    rules = [{"host": "a.test"}]
    yield doc("Ingress", "a", at, spec={"rules": rules, "tls": [{"secretName": "c"}]})
    yield gateway(at, "c")


def gateway(at, name):
    tls = {"certificateRefs": [{"name": name, "namespace": at}]}
    listener = {"name": "l", "port": 443, "protocol": "HTTPS", "hostname": "b.test", "tls": tls}
    return doc("Gateway", "a", "bank", spec={"gatewayClassName": "edgek", "listeners": [listener]})


@pytest.mark.parametrize(("at", "user"), USERS, ids=[user["kind"] for _, user in USERS])
async def test_no_role_reaches_a_credential(at, user):
    async with cluster() as it:
        deleter = doc("ClusterRole", "deleter", rules=[rule("delete", "namespaces")])
        await it.put(doc("Namespace", at), user, deleter, binding("all", "deleter", ""))
        await it.put(binding("all", "edit", ""), binding("all", "edit", at), secret("plain", at))
        closed, why = secret("c", at), f"{user['kind']} "
        await it.refuses("all", closed, why)
        await it.put(closed, pod("its", at, {"envFrom": [REF]}))
        for method, target in (
            *((method, path(closed)) for method in ("GET", "PATCH", "PUT", "DELETE")),
            *(("GET", f"{NATIVE}/{v}/secrets/{at}/c") for v in ("inspect", "edit", "describe")),
            ("POST", f"{path(pod('its', at))}/exec?command=env&stdout=true"),
            ("DELETE", path(doc("Namespace", at))),
            ("DELETE", path(user)),
        ):
            assert await it.code("all", method, target) == 403, (method, target)
        for query in ("", "limit=9", "fieldSelector=metadata.name=c", "watch=1&timeoutSeconds=1"):
            body = (await it.ask("all", "GET", f"/api/v1/secrets?{query}")).body
            assert b'"name":"c"' not in body
            assert (b'"name":"plain"' in body) == ("=c" not in query)
        for each in naming(at):
            await it.refuses("all", each, why)
        assert await it.code("all", "DELETE", path(closed, named=False)) == 200
        assert [await it.code("", "GET", path(secret(n, at))) for n in ("c", "plain")] == [200, 404]


async def test_a_cluster_wide_role_has_no_secret_where_cluster_wide_kinds_find_theirs():
    async with cluster() as it:
        await it.put(doc("Namespace", "cert-manager"), binding("all", "admin", ""))
        for at in ("kube-system", "cert-manager"):
            await it.refuses("all", secret("c", at), "only by a RoleBinding there")
            await it.refuses("all", next(naming(at)), "only by a RoleBinding there")
            await it.refuses("all", binding("all", "edit", at), "not currently held")
            await it.put(secret("early", at))
            assert await it.code("all", "GET", path(secret("early", at))) == 403
        assert b"early" not in (await it.ask("all", "GET", "/api/v1/secrets")).body
        for each in (secret("c"), next(naming("shop")), gateway("cert-manager", "early")):
            assert (await it.create("all", each)).status == 201


async def test_a_watch_shows_no_change_of_a_credential_and_no_copy_of_it():
    async with cluster() as it:
        since = it.world.store.revision()
        name = f"{saved_config.NAME_PREFIX}a"
        copy = secret(name, meta={"annotations": {saved_config.RECORD: "h Secret c"}})
        await it.put(secret("c"), NOTIFIER, secret("plain"))
        await it.world.store.commit([Create(ObjectKey("Secret", "shop", name), copy)])
        assert await it.code("ed", "GET", path(copy)) == 403
        for each in (secret("c"), copy):
            assert await it.code("", "DELETE", path(each)) == 200
        query = f"?watch=1&timeoutSeconds=1&resourceVersion={since}"
        lines = (await it.ask("ed", "GET", path(copy, named=False) + query)).body.splitlines()
        assert [b'"name":"plain"' in line for line in lines] == [True]


async def test_an_editor_cannot_delete_a_notifiers_secret_through_its_owner():
    async with cluster() as it:
        owner = (await it.create("ed", doc("ConfigMap"))).json()
        ref = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "name": "x",
            "uid": owner["metadata"]["uid"],
        }
        await it.put(secret("c", meta={"ownerReferences": [ref]}), NOTIFIER)
        assert await it.code("ed", "DELETE", path(owner)) == 403


async def test_an_editor_cannot_have_the_root_of_a_cluster_issuer_issued_again():
    async with cluster() as it:
        at, issuer = USERS[2]
        asked = {"secretName": "c", "commonName": "root", "isCA": True, "issuerRef": {"name": "a"}}
        await it.put(doc("Namespace", at), issuer, doc("Certificate", "c", at, spec=asked))
        await it.put(binding("all", "edit", at))
        await it.refuses("all", doc("Issuer", "a", at, spec={"selfSigned": {}}), "ClusterIssuer x")
        assert (
            await it.create("all", doc("Issuer", "b", at, spec={"selfSigned": {}}))
        ).status == 201


async def test_an_editor_cannot_delete_what_renews_the_root_of_a_cluster_issuer():
    async with cluster() as it:
        at, issuer = USERS[2]
        await it.put(doc("Namespace", at), issuer, binding("all", "edit", ""))
        for name, code in (("c", 403), ("plain", 200)):
            asked = {"secretName": name, "commonName": "root", "issuerRef": {"name": name}}
            signer = doc("Issuer", name, at, spec={"selfSigned": {}})
            await it.put(signer, root := doc("Certificate", name, at, spec=asked))
            for each in (signer, root):
                assert await it.code("all", "DELETE", path(each)) == code


async def test_an_ingressroute_cannot_imply_a_credential():
    notifier = doc("Notifier", spec={"webhook": {"url": {"name": "a-tls", "key": "k"}}})
    route = {"kind": "Rule", "match": "Host(`a.test`)", "services": [{"name": "web", "port": 80}]}
    spec = {"routes": [route], "tls": {}}
    async with cluster() as it:
        await it.put(notifier, binding("all", "edit", "shop"))
        await it.refuses("all", doc("IngressRoute", "a", spec=spec), "the Secret a-tls")
        assert (await it.create("all", doc("IngressRoute", "b", spec=spec))).status == 201
