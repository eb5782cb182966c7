"""Compose projects and --prune through the command, against a real API server."""

import shutil

import yaml

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete
from tests.integration.cli.helpers import config_map, folder, names
from tests.support.clients import needs
from tests.support.clients import on_path as on_path
from tests.support.objects import prunekit
from tests.support.objects.memberkit import node
from tests.support.paths import FIXTURES
from tests.support.server.command import edgek as edgek

__all__ = ["folder"]

SHOP = FIXTURES / "compose" / "shop"
BLOG = """
services:
  web: {image: "web:${TAG:-1}", ports: ["8080:80"], volumes: [data:/data]}
  debug: {image: debug, profiles: [tools], environment: {TOKEN: sesame}}
volumes: {data: }
"""


def pod(edgek, name, namespace):
    doc = edgek.world.store.get(ObjectKey("Deployment", namespace, name))
    return doc["spec"]["template"]["spec"]


async def test_a_project_from_its_plan_to_its_deletion(edgek, folder):
    shop = shutil.copytree(SHOP, folder / "shop")
    given = ("-f", "shop/compose.yaml")
    plan = await edgek("plan", *given, code=1)
    assert "objects to create" in plan
    assert "only-for-tests" not in plan
    await edgek("apply", *given)
    assert pod(edgek, "web", "shop")["nodeName"] == edgek.world.config.node_name
    assert pod(edgek, "web", "shop")["volumes"][0]["hostPath"]["path"] == f"{shop}/nginx.conf"
    assert await edgek("diff", "-f", "shop", "--prune") == ""
    assert "configured" not in await edgek("apply", *given)

    (old,) = names(edgek, "Job", "shop")
    edgek.environment["DB_PASSWORD"] = "another"
    assert f"job.batch/{old} pruned" in await edgek("apply", *given)
    assert len(set(names(edgek, "Job", "shop")) - {old}) == 1

    del edgek.environment["DB_PASSWORD"]  # The file no longer has the name of the present Job.
    assert "edgek delete namespace shop" in await edgek("delete", *given)
    for kind in ("Deployment", "Job", "Service", "ConfigMap", "NetworkPolicy"):
        assert names(edgek, kind, "shop") == []
    text = (await edgek("render", *given)).partition("Warning")[0]
    await edgek("delete", "-f", "-", "--ignore-not-found", stdin=text.encode())
    assert names(edgek, "PersistentVolumeClaim", "shop") == ["data"]
    assert "db-env" in names(edgek, "Secret", "shop")
    assert "shop" in names(edgek, "Namespace", "")


async def test_apply_prints_the_grants_of_plan_and_delete_asks_for_none(edgek, folder):
    await edgek.world.store.commit([node(edgek.world.config.node_name)])
    mounts, more = "[./data:/var/lib/mysql, /mnt/media:/media]", "x-edgek: {replica: {}}"
    (folder / "compose.yaml").write_text(
        f"services: {{db: {{image: db, volumes: {mounts}}}}}\n{more}"
    )
    for said in (await edgek("plan", "-f", ".", code=1), await edgek("apply", "-f", ".")):
        assert "host folder /mnt/media --keep-owners" in said
        assert f"host folder {folder} --keep-owners" in said
    assert "Warning" not in await edgek("delete", "-f", ".")


async def test_converted_manifests_take_over_a_running_project(edgek):
    await edgek("apply", "-f", SHOP)
    text = (await edgek("convert", "-f", SHOP)).partition("Warning")[0]
    out = await edgek("apply", "-f", "-", stdin=text.encode())
    assert [line for line in out.splitlines() if "created" in line] == ["job.batch/schema created"]


async def test_only_an_absent_service_waits_for_prune(edgek, folder):
    (folder / "compose.yaml").write_text(BLOG)
    await edgek("apply", "-f", ".", "--profile", "tools")
    await edgek("create", "configmap", "mine", "-n", "blog")
    (folder / "compose.yaml").write_text("services: {web: {image: web}}")
    out = await edgek("apply", "-f", "compose.yaml")
    assert "blog also has debug, which --prune would delete" in out
    assert names(edgek, "Deployment", "blog") == ["debug", "web"]
    assert "web-ports" not in names(edgek, "NetworkPolicy", "blog")
    await edgek("apply", "-f", "compose.yaml", "--prune")
    assert names(edgek, "Deployment", "blog") == ["web"]
    assert names(edgek, "PersistentVolumeClaim", "blog") == ["data"]
    assert "debug-env" in names(edgek, "Secret", "blog")
    assert "mine" in names(edgek, "ConfigMap", "blog")


async def test_files_variables_and_the_name(edgek, folder):
    async def rendered(*words, **more):
        out = await edgek("render", *words, **more)
        (doc,) = (
            d for d in yaml.safe_load_all(out.partition("Warning")[0]) if d["kind"] == "Deployment"
        )
        return doc["metadata"]["namespace"], doc["spec"]["template"]["spec"]["containers"][0][
            "image"
        ]

    (folder / "compose.yaml").write_text(BLOG)
    (folder / "compose.override.yaml").write_text("services: {web: {image: 'other:${TAG}'}}")
    (folder / ".env").write_text("TAG=2\n")
    (folder / "prod.env").write_text("TAG=3\n")
    both = ("-f", "compose.yaml", "-f", "compose.override.yaml")
    assert await rendered(".") == ("blog", "other:2")
    assert await rendered(*both, "--env-file", "prod.env", "-p", "a") == ("a", "other:3")
    assert await rendered("-f", "-", "-n", "b", stdin=BLOG.encode()) == ("b", "web:2")
    assert await rendered("/dev/stdin", stdin=BLOG.encode()) == ("blog", "web:2")
    assert "compose.override.yaml is not read" in await edgek("validate", "compose.yaml")

    shutil.copytree(folder, edgek.home / "second")
    for words, message in (
        (("-f", "compose.yaml", "-f", "../second/compose.yaml"), "may be one project or two"),
        (("-f", ".", "-f", "../second", "-p", "a"), "cannot both be a"),
        (("-f", ".", "-p", ""), "expected one name"),
        (("-f", ".", "-p", "a", "-n", "b"), "expected one name"),
        (("-f", ".", "--env-file", "missing"), "no such file"),
        (("-f", str(edgek.file), "--profile", "tools"), "--profile needs a Compose file"),
    ):
        assert message in await edgek("apply", *words, code=1)
    assert names(edgek, "Deployment", "") == []


async def test_a_service_is_not_taken_from_its_files(edgek, folder):
    (folder / "compose.yaml").write_text("services: {web: {image: web, volumes: [./data:/data]}}")
    docs = list(yaml.safe_load_all((await edgek("render", ".")).partition("Warning")[0]))
    (web,) = (doc for doc in docs if doc["kind"] == "Deployment")
    web["spec"]["template"]["spec"]["nodeName"] = "attic"
    await edgek("apply", "-f", "-", stdin=yaml.safe_dump_all(docs).encode())
    assert "blog/web has its files on attic" in await edgek("apply", "-f", ".", code=1)
    assert pod(edgek, "web", "blog")["nodeName"] == "attic"


async def test_a_tree_is_pruned_but_not_by_an_empty_file_or_a_part_of_it(edgek, folder):
    for name in ("a.yaml", "b.yaml", "below/c.yaml", "app/compose.yaml"):
        (path := folder / name).parent.mkdir(exist_ok=True)
        path.write_text(BLOG if "compose" in name else config_map(path.stem))
    tree = ("apply", "-R", "-f", ".", "--prune")
    await edgek(*tree)
    (folder / "below/c.yaml").write_text("")
    assert "c.yaml is empty" in await edgek(*tree, code=1)
    (folder / "below/c.yaml").write_text(config_map("c"))
    (folder / "b.yaml").unlink()
    shutil.rmtree(folder / "app")
    assert "persistentvolumeclaim/data kept" in await edgek(*tree)
    assert names(edgek) == ["a", "c"]
    assert names(edgek, "Deployment", "app") == []
    await edgek("apply", "-f", ".", "--prune")
    out = await edgek("apply", "-f", "-", "--prune", stdin=config_map("a").encode(), code=1)
    assert "cannot tell which objects a stream made" in out
    assert names(edgek) == ["a", "c"]


@needs("kubectl")
async def test_a_kustomization_is_pruned_without_an_earlier_prune(on_path, edgek, folder):
    for name in "ab":
        (folder / f"{name}.yaml").write_text(config_map(name))
    (folder / "kustomization.yaml").write_text("resources: [a.yaml, b.yaml]")
    await edgek("apply", "-k", ".")
    (folder / "kustomization.yaml").write_text("resources: [a.yaml]")
    assert "configmap/b pruned" in await edgek("apply", "-k", str(folder), "--prune")
    assert names(edgek) == ["a"]


async def test_a_prune_keeps_what_is_marked_or_used(edgek, folder):
    file, user = folder / "a.yaml", ObjectKey("Pod", "default", "user")
    staying, going = prunekit.deployment("web", "old"), prunekit.deployment("job", "its-own")
    maps = "---\n".join(map(config_map, ("old", "its-own", "used")))
    file.write_text(prunekit.text(*prunekit.MARKED, prunekit.SHOP, staying, going) + maps)
    await edgek("apply", "-f", file, "--prune")
    await edgek.world.store.commit([Create(user, prunekit.pod("user", "used"))])
    file.write_text(prunekit.text(prunekit.deployment("web", "new")) + config_map("new"))
    out = await edgek("apply", "-f", file, "--prune")
    assert "configmap/used kept: Pod user still uses it" in out
    assert "secret/helm kept: helm.sh/resource-policy marks it to stay" in out
    assert names(edgek) == ["new", "used"]
    await edgek.world.store.commit([Delete(user)])
    assert "configmap/used pruned" in await edgek("apply", "-f", file, "--prune")
    assert names(edgek, "Secret") == ["argo", "flux", "helm"]
    assert "shop" in names(edgek, "Namespace", "")


async def test_a_prune_keeps_a_certificate_until_its_gateway_goes_too(edgek, folder):
    file, gateway = folder / "a.yaml", prunekit.gateway("tls", "shop")
    file.write_text(prunekit.text(prunekit.SHOP, gateway, prunekit.secret("tls")) + config_map("a"))
    await edgek("apply", "-f", file, "--prune")
    file.write_text(prunekit.text(prunekit.SHOP, gateway) + config_map("a"))
    out = await edgek("apply", "-f", file, "--prune")
    assert "secret/tls kept: Gateway shop/door still uses it" in out
    file.write_text(config_map("a"))
    assert "secret/tls pruned" in await edgek("apply", "-f", file, "--prune")


async def test_a_project_keeps_what_is_marked_or_used(edgek, folder):
    configs = "configs: {page: {content: hello}}\n"
    services = "services: {web: {image: web, configs: [page]}, old: {image: old}}"
    (folder / "compose.yaml").write_text(configs + services)
    await edgek("apply", "-f", ".")
    await edgek("annotate", "-n", "blog", "deploy/old", "helm.sh/resource-policy=keep")
    user = ObjectKey("Pod", "blog", "user")
    await edgek.world.store.commit([Create(user, prunekit.pod("user", "page", "blog"))])
    (folder / "compose.yaml").write_text("services: {web: {image: web}}")
    out = await edgek("apply", "-f", "compose.yaml", "--prune")
    assert "configmap/page kept: Pod user still uses it" in out
    assert names(edgek, "Deployment", "blog") == ["old", "web"]
    await edgek.world.store.commit([Delete(user)])
    assert "configmap/page pruned" in await edgek("apply", "-f", "compose.yaml", "--prune")


async def test_a_renamed_service_does_not_run_twice_on_its_data(edgek, folder):
    (folder / "compose.yaml").write_text(BLOG)
    await edgek("apply", "-f", ".")
    (folder / "compose.yaml").write_text(BLOG.replace("  web:", "  site:").replace(":-1", ":-2"))
    for more in ((), ("--prune",)):
        assert "delete -n blog deploy/web" in await edgek("apply", "-f", ".", *more, code=1)
    assert names(edgek, "Deployment", "blog") == ["web"]
    await edgek("delete", "-n", "blog", "deploy/web")
    await edgek("apply", "-f", ".")
    assert names(edgek, "Deployment", "blog") == ["site"]


async def test_convert_keeps_a_service_with_its_files(edgek, folder):
    (folder / "compose.yaml").write_text("services: {web: {image: web, volumes: [./a:/a]}}")
    assert f"nodeName: {edgek.world.config.node_name}" in await edgek("convert", "-f", ".")
