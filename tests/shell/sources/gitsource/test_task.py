"""The loop of GitSources on one node, with the real store and admission and a fake server."""

import itertools
import json

import pytest
import trio

from edgek.api.kinds.gateway import SERVE
from edgek.api.kinds.gitsource import SYNC
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Allocate, Delete, Scale
from edgek.errors import Invalid, StoreUnavailable
from edgek.sources.filedrop.commits import Committer
from edgek.sources.gitsource.errors import GitRefused, Unreachable
from edgek.sources.gitsource.hiding import hidden
from edgek.status.behaviours.registry import explain
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.objects.gatewaykit import gateway_class
from tests.support.objects.jobkit import job_doc
from tests.support.objects.prunekit import MARKED, deployment, gateway, pod, record, secret
from tests.support.objects.prunekit import text as text_of
from tests.support.services.git_follower import POLL_S, SITE, WEB, GitFollower, following, key
from tests.support.services.gitkit import gitsource, maps

SHOP = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n"
CLAIM = """---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
"""


async def test_a_class_that_edgek_was_told_to_serve_stays_so():
    text, envoy = gateway_class("envoy", "x.test/y"), ObjectKey("GatewayClass", "", "envoy")
    async with following(text) as it:
        await it.edit(envoy, lambda doc: doc["metadata"]["annotations"].update({SERVE: "true"}))
        await trio.sleep(POLL_S)
        assert (it.verdict().state, it.verdict().warnings) == ("Settled", ())
        await it.push(text.replace("x.test/y", "x.test/y, description: new"))
        found = it.cache.snapshot.find(envoy)
        assert (found.spec.description, found.is_ours()) == ("new", True)


async def test_commits_are_applied_and_pruned_and_then_nothing_is_written():
    async with following(maps("a", "b")) as it:
        assert (it.values(), it.status().commit) == ({"a": "1", "b": "1"}, it.first)
        commit = await it.push(maps("b", "c", value="2"))
        assert (it.values(), it.status().commit) == ({"b": "2", "c": "2"}, commit)
        assert (it.verdict().state, it.verdict().warnings) == ("Settled", ())
        lines = explain(it.cache.snapshot.find(key("c")), it.cache.snapshot, 0)
        assert lines == (f"it comes from apps/web.yaml in commit {commit[:12]} of GitSource site",)
        assert await it.rests()
    before = it.store.revision()
    async with it.agent():
        assert await it.rests()
    assert it.store.revision() == before


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (maps("a", value="2") + "dta: {}\n", "apps/web.yaml:6:1: dta: unknown field"),
        (maps("a", value="2") + maps("b", namespace="none"), "apps/web.yaml:9:"),
        ("# nothing\n", "has no objects"),
    ],
)
async def test_a_broken_commit_changes_nothing_and_a_revert_heals_it(text, words):
    async with following(maps("a", "b")) as it:
        broken = await it.push(text)
        assert (it.values(), it.status().commit) == ({"a": "1", "b": "1"}, it.first)
        assert it.verdict().state == "Unsettled"
        assert words in it.verdict().reason
        assert broken[:12] in it.verdict().reason
        assert ("Invalid", it.verdict().reason) in it.events()
        assert await it.rests()
        await it.push(maps("a", "b"))
        assert it.verdict().state == "Settled"


async def test_a_server_that_is_down_is_no_alarm_but_a_refusal_and_a_wrong_address_are():
    async with following(maps("a"), selfHeal=True) as it:
        numbers = itertools.count()
        it.git.failure = lambda: Unreachable(f"no answer after {next(numbers)} ms")
        await it.push(maps("b"))
        await it.write(Delete(key("a")))
        assert (it.values(), it.verdict().state) == ({"a": "1"}, "Settled")
        assert await it.rests()
        await it.apply(gitsource(branch="other"))
        assert it.verdict().state == "Unsettled"
        assert await it.rests()
        it.git.failure = lambda: GitRefused("wrong \x1b[2J password")
        await trio.sleep(POLL_S)
        assert it.verdict().reason == "wrong \\x1b[2J password"
        it.git.failure = None
        await trio.sleep(POLL_S)
        assert (it.values(), it.verdict().state) == ({"b": "1"}, "Settled")


async def test_only_what_it_created_is_pruned():
    async with following(maps("a", "replaced")) as it:
        await it.write(Delete(key("replaced")))
        await it.apply(maps("older", "replaced", value="0"))
        await it.push(maps("a", "older", "replaced"))
        await it.push(maps("b"))
        assert it.values() == {"b": "1", "older": "1", "replaced": "1"}
        events = dict(it.events())
        assert events["Deleted"] == "ConfigMap default/a has left the repository"
        assert events["NotDeleted"].count("was not created by this GitSource") == 2


@pytest.mark.parametrize(("name", "left"), [("site", set()), ("other", {"a"})])
async def test_a_gitsource_that_is_created_again_prunes_what_it_created_before(name, left):
    async with following(maps("a")) as it:
        await it.apply(maps("older"))
        await it.push(maps("a", "older", value="2"))
        (record,) = it.store.list("ConfigMap", "kube-system").docs
        await it.write(Delete(SITE), Delete(key(record["metadata"]["name"], "kube-system")))
        it.git.push(maps("a", "older"), name)
        await it.apply(gitsource(name))
        await it.push(maps("b"), name)
        assert it.values().keys() == {"b", "older", *left}


async def test_data_and_a_namespace_with_other_content_are_kept():
    claim, shop = (
        ObjectKey("PersistentVolumeClaim", "shop", "data"),
        ObjectKey("Namespace", "", "shop"),
    )
    async with following(SHOP + CLAIM + maps("a", namespace="shop")) as it:
        await it.edit(claim, lambda doc: doc["spec"].update(volumeName="v"))
        assert it.status().drift == ()
        await it.apply(maps("foreign", namespace="shop"))
        await it.push(maps("b"))
        assert it.values("shop") == {"foreign": "1"}
        assert "edgek delete pvc data -n shop" in it.status().kept[1]
        assert await it.rests()
        await it.edit(claim, lambda doc: doc["metadata"].pop("finalizers"))
        await it.write(Delete(claim))
        await trio.sleep(POLL_S)
        assert it.status().kept == ("Namespace shop is kept until it is empty",)
        await it.write(Delete(key("foreign", "shop")))
        await trio.sleep(POLL_S)
        assert (it.store.get(shop), it.status().kept) == (None, ())


async def test_marked_objects_stay():
    async with following(text_of(*MARKED) + maps("a")) as it:
        await it.push(maps("b"))
        assert len(it.store.list("Secret").docs) == len(it.status().kept) == len(MARKED)
        assert "remove its mark argocd.argoproj.io/sync-options" in it.status().kept[0]
        assert await it.rests()


async def test_a_certificate_stays_for_a_gateway_that_arrives_as_it_leaves():
    async with following(SHOP + text_of(secret("tls"))) as it:
        await it.push(SHOP + text_of(gateway("tls", "shop")))
        assert it.status().kept == (
            "Secret default/tls is kept until Gateway shop/door no longer uses it",
        )
        assert await it.rests()
        await it.push(SHOP)
        assert not it.store.list("Secret").docs


async def test_configuration_stays_for_a_rollback_and_goes_without_a_poll():
    def commit(name):
        return maps(name) + text_of(deployment("web", name))

    def note(*update):
        return lambda doc: doc["metadata"].setdefault("annotations", {}).update(record(*update))

    async with following(commit("old")) as it:
        await it.edit(WEB, note(2, "RolledBack", "old"))
        await it.apply(pod("web-1", "old"))
        await it.push(commit("new"))
        assert it.status().kept == (
            "ConfigMap default/old is kept until the last good template of Deployment web "
            "no longer uses it",
        )
        assert (it.verdict().state, it.verdict().warnings) == ("Settled", ())
        assert await it.rests()
        await it.apply(gitsource(interval="1h"))
    async with it.agent():
        await it.edit(WEB, note(3, "Passed", "new"))
        assert "until Pod web-1 no longer" in it.status().kept[0]
        await it.write(Delete(ObjectKey("Pod", "default", "web-1")))
        assert (it.values().keys(), it.status().kept) == ({"new"}, ())


async def test_without_prune_objects_stay_until_it_is_set():
    async with following(maps("a"), prune=False) as it:
        await it.push(maps("b"))
        assert it.values().keys() == {"a", "b"}
        await it.apply(gitsource())
        assert it.values().keys() == {"b"}


async def test_drift_is_shown_and_stays_until_a_sync():
    async with following(maps("a", "b")) as it:
        await it.apply(maps("a", value="by hand"))
        await it.write(Delete(key("b")))
        drift = "ConfigMap default/a differs in data.value", "ConfigMap default/b was deleted"
        assert it.status().drift == drift
        assert await it.rests()
    async with it.agent():
        assert (it.status().drift, it.values()) == (drift, {"a": "by hand"})
        await it.edit(SITE, lambda doc: doc["metadata"]["annotations"].update({SYNC: "1"}))
        assert (it.status().drift, it.values()) == ((), {"a": "1", "b": "1"})
        assert it.status().last_handled_sync == "1"


async def test_self_heal_puts_back_the_last_good_commit_and_still_prunes_it_later():
    async with following(maps("a", "b"), selfHeal=True) as it:
        await it.push("broken: [")
        await it.apply(maps("a", value="by hand"))
        await it.write(Delete(key("b")))
        assert (it.values(), it.status().drift) == ({"a": "1", "b": "1"}, ())
        assert ("Repaired", "ConfigMap default/b was deleted") in it.events()
        await it.push(maps("c"))
        assert it.values() == {"c": "1"}


async def test_what_edgek_itself_changes_is_no_drift():
    job = job_doc(ttlSecondsAfterFinished=1)
    text = "\n---\n".join((deployment_yaml(), service_yaml(), json.dumps(job)))
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaler = {
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"}, "spec": {"scaleTargetRef": target, "maxReplicas": 9},
    }  # fmt: skip
    async with following(text) as it:
        await it.write(Allocate(WEB._replace(kind="Service"), {"spec.clusterIP": "10.96.0.9"}))
        await it.write(Delete(ObjectKey("Job", "default", job["metadata"]["name"])), Scale(WEB, 7))
        assert it.status().drift == ("Deployment default/web differs in spec.replicas",)
        await it.apply(scaler)
        await it.write(Scale(WEB, 8))
        assert it.status().drift == ()
        await it.push(text)
        assert it.store.get(WEB)["spec"]["replicas"] == 8


async def test_two_sources_neither_fight_nor_delete_what_the_other_lists():
    async with following(maps("a", "shared"), selfHeal=True) as it:
        it.git.push(maps("shared", value="2"), "other")
        await it.apply(gitsource("other", selfHeal=True))
        assert it.status().drift[0].endswith("and is also in GitSource other")
        assert await it.rests()
        await it.push(maps("a"))
        assert "shared" in it.values()
        _, elsewhere = Committer(it.config, it.store, it.cache).index()
        assert [*elsewhere[key("shared")].values()] == ["GitSource other"]
        await it.push(maps("b"), "other")
        await trio.sleep(POLL_S)
        assert it.values().keys() == {"a", "b"}


async def test_suspending_stops_a_fetch_and_deleting_deletes_nothing():
    async with following(maps("a")) as it:
        it.git.delay_s = lambda: 5
        await it.push(maps("b"))
        await it.apply(gitsource(suspend=True))
        assert await it.rests()
        await it.write(Delete(SITE))
        assert await it.rests()
        assert it.values() == {"a": "1"}


async def test_a_secret_is_awaited_and_new_variables_are_applied():
    def secret(name, value):
        meta = {"name": name, "namespace": "kube-system"}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": {"k": value}}

    async with following(maps("a"), secretRef={"name": "s"}, variablesRef={"name": "v"}) as it:
        assert it.verdict().reason == "there is no Secret s in kube-system"
        for name, value in (("s", "login"), ("v", "old"), ("v", "new")):
            await it.apply(secret(name, value))
        assert (it.values(), it.git.secrets) == ({"a": "1"}, ({"k": b"login"}, {"k": b"new"}))


@pytest.mark.parametrize("password", ["hunter2", "pw1", "hunter2\\" + "long" * 20, 20262026])
async def test_an_error_quotes_no_password(password, caplog):
    caplog.set_level("INFO")
    meta = {"name": "v", "namespace": "kube-system"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": meta}
    wrong = {"stringData": {"k": password}} if password == 20262026 else {"immutable": password}
    async with following(json.dumps(secret | wrong), variablesRef={"name": "v"}) as it:
        await it.apply(secret | {"stringData": {"PW": password if "immutable" in wrong else ""}})
        assert ("got '${PW}'" if "immutable" in wrong else "got a number") in it.verdict().reason
        assert str(password)[:7] not in f"{it.status()} {it.events()} {caplog.text}"


@pytest.mark.parametrize("field", ["stringData", "data"])
@pytest.mark.parametrize(
    "wrong",
    [
        "hunter2",
        "\n  password:hunter2",
        "{password=hunter2}",
        "{'a:hunter2': b}",
        "2026",
        "{k: 2026}",
    ],
)
async def test_an_error_quotes_nothing_of_a_secrets_data(field, wrong):
    text = f"apiVersion: v1\nkind: Secret\nmetadata: {{name: s}}\n{field}: {wrong}\n"
    async with following(text) as it:
        reason = it.verdict().reason
        assert "apps/web.yaml:" in reason
        assert "hunter2" not in reason
        assert "2026" not in reason


@pytest.mark.parametrize(
    ("text", "value", "shown"),
    [
        ("a.yaml:1:1: at least 1, got 'x1'", "1", "a.yaml:1:1: at least 1, got 'x${V}'"),
        ("a Job's port, got 70000 (a hint)", "70000", "a Job's port, got ${V} (a hint)"),
        ("got 'db://me:hunt'...", "hunter2", "got 'db://me:${V}'..."),
        ("got 'a'", "", "got 'a'"),
    ],
)  # fmt: skip
def test_a_short_or_cut_variable_is_hidden_and_the_place_stays(text, value, shown):
    assert hidden(text, {"V": value.encode()}) == shown


@pytest.mark.parametrize("sign", "*!")
async def test_an_error_quotes_no_password_that_yaml_takes_for_syntax(sign):
    async with following(f"kind: Secret\nstringData:\n  k: {sign}hunter2\n") as it:
        assert "put text in quotes" in it.verdict().reason
        assert "hunter2" not in f"{it.status()} {it.events()}"


@pytest.mark.parametrize("commits", [0, 1, 2])
async def test_a_disk_that_fills_at_any_write_loses_track_of_nothing(commits, monkeypatch):
    async with following(maps("a")) as it:
        commit, count = it.store.commit, itertools.count()

        async def filling(writes):
            if next(count) >= commits:
                raise StoreUnavailable("the disk is full")
            return await commit(writes)

        monkeypatch.setattr(it.store, "commit", filling)
        await it.push(maps("b", "c"))
        assert it.values().keys() == ({"b", "c"} if commits else {"a"})
        monkeypatch.undo()
        await it.push(maps("d"))
        assert (it.values(), it.verdict().state) == ({"d": "1"}, "Settled")


async def test_a_repository_may_hold_its_own_gitsource():
    text = maps("a") + "---\n" + json.dumps(gitsource(selfHeal=True))
    async with following(text) as it:
        await trio.sleep(POLL_S)
        await it.write(Delete(key("a")))
        assert (it.values(), it.verdict().state, it.status().drift) == ({"a": "1"}, "Settled", ())
        assert await it.rests()


@pytest.mark.parametrize(
    "spec",
    [
        *({"url": url} for url in (
            "", "ext::sh -c id", "fd::7", "-oProxyCommand=id:x", "ssh://-oProxyCommand=id/x",
            "git@h:-x", "https://me:hunter2@h/x", "ftp://h/x", "https://h/x\n", "/srv/git",
        )),
        {"branch": "--upload-pack=id"}, {"branch": "a", "tag": "b"}, {"tag": "v*"},
        {"path": "../x"}, {"path": "/etc"}, {"interval": "0s"}, {"signedBy": ["alice"]},
    ],
)  # fmt: skip
def test_a_wrong_spec_is_refused(spec):
    with pytest.raises(Invalid) as caught:
        load(json.dumps(gitsource(**spec)).encode())
    (error,) = caught.value.errors
    assert error.path.startswith(f"spec.{[*spec][-1]}")
    assert "hunter2" not in str(error)


@pytest.mark.parametrize(
    "url", ["git@h.invalid:a/b.git", "ssh://git@[::1]:22/~/b", "file:///srv/b"]
)
def test_the_usual_urls_are_accepted(url):
    assert load(json.dumps(gitsource(url=url)).encode())[0].obj.spec.url == url


async def test_the_wait_for_a_home_node_is_as_old_as_its_absence():
    async with following(maps("a")) as it:
        await trio.sleep(240)
        it.cache.present(NodeLiveness(away={"n": Away(trio.current_time() - 20)}))
        assert "waiting for its home node n" in it.verdict().reason
        assert it.verdict().since_s == pytest.approx(20)


async def test_a_commit_records_a_projects_files_but_an_upgrade_does_not():
    world, record_key = GitFollower(), project_record.key_of("shop")
    files = {"compose.yaml": b"services: {}"}
    own_files = project_record.ProjectRecord("shop", "/checkout", files, {}, (), {}, {})
    read = world.git.read

    async def read_with_record(*arguments):
        commit, built = await read(*arguments)
        return commit, built._replace(records=(own_files,))

    world.git.push(SHOP)
    async with world.agent():
        await world.apply(gitsource())
    world.git.read = read_with_record
    async with world.agent():
        await trio.sleep(POLL_S)
        assert world.store.get(record_key) is None
        await world.push(SHOP)
        stored = project_record.read(world.cache.snapshot.find(record_key))
        assert (stored.files, stored.folder, stored.author) == (files, "", str(SITE))
