"""Which values are saved, and which of them a pod gets, with the real controllers."""

import json
from base64 import b64decode

import pytest
import yaml
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.core import ConfigMap, Secret
from edgek.api.kinds.certificate import ISSUED_FOR
from edgek.api.kinds.pod import CONFIG_CURRENT
from edgek.api.meta import Condition, ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.policies import WorkloadPolicy
from edgek.api.registry import KINDS
from edgek.api.stored import saved_config
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.api.stored.update_record import FAULT_PREFIX, PASSED, RETRY, ROLLED_BACK, update_of
from edgek.controllers.admission.batch import Batch
from edgek.controllers.runtime.writes import put_status
from edgek.projects.updates import probation, steps
from edgek.projects.updates.records.saved_config import PREFIX, for_pod
from edgek.status.behaviours.registry import explain
from edgek.storage.backup import admit, plan
from tests.support.benches.controllerkit import Bench
from tests.support.benches.restarts import policy, rest, secret, settings, web
from tests.support.objects.storagekit import manifest
from tests.support.paths import FIXTURES

PROBATION_S = 60
RULE = {"rollback": {"probation": f"{PROBATION_S}s"}, "restartOnChange": False}
TOGETHER = policy(together=True, **RULE)
FIXTURE = FIXTURES / "saved/v1.json"


def service(value, kind="Deployment"):
    """A Secret and a workload, as a Compose project has them."""
    doc = yaml.safe_load(web(kind))
    doc["spec"]["template"]["metadata"]["annotations"] = {CONFIG_HASH: value}
    if kind == "Deployment":
        doc["spec"]["strategy"] = {"type": "Recreate"}
    meta = {"labels": {COMPOSE_PROJECT: "default"}}
    return manifest("Secret", "tls", meta=meta, stringData={"a": value}), yaml.safe_dump(doc)


class ConfigBench(Bench):
    def __init__(self, *manifests, kind="Deployment"):
        super().__init__()
        self.key = ObjectKey(kind, "default", "web")
        self.change(*manifests)
        self.wait()

    @property
    def web(self):
        return self.snapshot.find(self.key)

    def change(self, *manifests):
        self.apply(*manifests)
        rest(self)

    def wait(self):
        self.advance(PROBATION_S + 1)
        rest(self)

    def mark(self, key, text):
        marks = {key: text.format(update_of(self.web).number)}
        self.edit(type(self.web), "web", lambda doc: doc["metadata"]["annotations"].update(marks))
        rest(self)

    def fail(self):
        self.mark(f"{FAULT_PREFIX}n1", "{} it crashes")
        assert update_of(self.web).state == ROLLED_BACK

    def gets(self, kind="Secret", name="tls"):
        """The values that its pods would start with now."""
        key, found = ObjectKey(kind, "default", name), set()
        for pod in self.live():
            obj = for_pod(pod, self.web, self.snapshot).get(key, self.snapshot.find(key))
            text = obj and obj.data["a"]
            found.add(b64decode(text).decode() if kind == "Secret" else text)
        return found

    def copies(self):
        return [each for each in self.snapshot.list(Secret) if saved_config.is_copy(each.key)]

    def why(self):
        return "\n".join(explain(self.web, self.snapshot, self.now))


def failed(kind="Deployment"):
    site = ConfigBench(TOGETHER, settings(), *service("old", kind), kind=kind)
    site.change(*service("new", kind))
    assert site.gets() == {"new"}
    site.fail()
    return site


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_a_rollback_gives_the_old_values_and_leaves_the_stored_ones(kind):
    site = failed(kind)
    assert site.gets() == {"old"}
    assert b64decode(site.snapshot.get(Secret, "default", "tls").data["a"]) == b"new"
    assert "pods get the saved values of Secret tls, not the stored" in site.why()
    assert "does not undo" not in site.why()
    site.log.clear()
    site.boot()
    site.advance(3600)
    assert ([line for line in site.log if "web" in line], len(site.copies())) == ([], 2)

    site.mark(RETRY, "{}")
    assert site.gets() == {"new"}
    site.fail()
    assert site.gets() == {"old"}
    site.change(*service("mended", kind))
    site.wait()
    assert (update_of(site.web).state, site.gets(), len(site.copies())) == (PASSED, {"mended"}, 2)
    site.change(*service("worse", kind))
    site.fail()
    assert site.gets() == {"mended"}
    site.delete(type(site.web), "web")
    rest(site)
    assert site.copies() == []


def test_a_service_keeps_its_values_after_an_undo_and_until_its_template_arrives():
    site = failed()
    site.change(service("old")[1])
    site.wait()
    assert (update_of(site.web).state, site.gets()) == (PASSED, {"old"})
    site.change(service("third")[0])
    site.wait()
    assert site.gets() == {"old"}


def test_a_rollback_and_its_values_outlast_the_policy():
    site = failed()
    site.delete(WorkloadPolicy, "all")
    site.wait()
    assert site.gets() == {"old"}
    site.change(*service("old"))
    assert site.copies() == []


@pytest.mark.parametrize("rules", [policy(**RULE), policy(together=True)])
def test_nothing_is_saved_without_both_fields(rules):
    site = ConfigBench(rules, settings(), *service("old"))
    assert (site.copies(), PREFIX in str(site.web)) == ([], False)


def test_values_that_come_with_the_policy_are_not_taken_for_the_old_ones():
    site = ConfigBench(settings(), *service("old"))
    changed, template = service("new")
    site.apply(changed, TOGETHER)
    site.advance(1)
    site.change(template)
    assert "would not undo a change of ConfigMap settings or Secret tls" in site.why()
    site.fail()
    assert site.copies() == []
    assert "a rollback does not undo a change of ConfigMap settings or Secret tls" in site.why()


def test_values_that_the_pods_do_not_run_on_are_not_saved():
    site = ConfigBench(TOGETHER, settings("old"), secret("old"), web())
    site.apply(settings("new"), secret("renewed"))
    for pod in site.live():
        message = "container c runs on older values of ConfigMap settings than are stored"
        facts = {"objects": "ConfigMap settings"}
        older = Condition(type=CONFIG_CURRENT, status="False", message=message, facts=facts)
        site.commit(
            *put_status(pod, evolve(pod.status, conditions=(*pod.status.conditions, older)))
        )
    site.wait()
    site.wait()
    assert site.gets("ConfigMap", "settings") == {"new"}
    site.change(web(image="img:2"))
    site.fail()
    assert (site.gets("ConfigMap", "settings"), site.gets()) == ({"old"}, {"renewed"})


def test_a_change_shortly_before_the_template_belongs_to_it():
    site = ConfigBench(TOGETHER, settings(), secret("old"), web())
    site.change(secret("new"))
    site.advance(PROBATION_S / 2)
    assert site.gets() == {"new"}
    site.change(web(image="img:2"))
    site.fail()
    site.wait()
    assert site.gets() == {"old"}


def test_a_restart_for_a_bad_value_is_undone_also_while_it_is_held_back():
    rules = policy(together=True, rollback=RULE["rollback"])
    site = ConfigBench(rules, settings("old"), secret(), web())
    site.edit(type(site.web), "web", lambda doc: doc["spec"].update(paused=True))
    site.apply(settings("new"))
    assert site.gets("ConfigMap", "settings") == {"old"}
    site.wait()
    assert site.gets("ConfigMap", "settings") == {"old"}
    site.edit(type(site.web), "web", lambda doc: doc["spec"].pop("paused"))
    rest(site)
    assert site.gets("ConfigMap", "settings") == {"new"}
    site.fail()
    assert site.gets("ConfigMap", "settings") == {"old"}
    site.change(settings("mended"))
    rest(site)  # The group waits for further changes too.
    assert site.gets("ConfigMap", "settings") == {"mended"}


@pytest.mark.parametrize("together", [True, False])
def test_the_good_template_gets_the_restored_data_only_with_its_saved_values(together):
    site = ConfigBench(
        policy(together=together, rollback=RULE["rollback"]), settings(), secret(), web()
    )
    site.change(settings("bad"))
    site.fail()
    pod, update = site.live()[0], evolve(update_of(site.web), data=True, was_ready=False)
    pod = evolve(pod, status=evolve(pod.status, phase="Pending"))
    assert steps._repeats_the_update(pod, site.web, update, site.snapshot) != together


def test_a_missing_object_stays_missing_and_a_certificate_is_renewed():
    site = ConfigBench(TOGETHER, secret("old", **{ISSUED_FOR: "web"}), web(optional=True))
    site.change(settings("new"), web(image="img:2", optional=True))
    site.fail()
    site.change(secret("renewed", **{ISSUED_FOR: "web"}))
    assert (site.gets("ConfigMap", "settings"), site.gets()) == ({None}, {"renewed"})


def test_a_full_quota_holds_no_update_up():
    quota = manifest("ResourceQuota", "few", spec={"hard": {"secrets": "1"}})
    site = ConfigBench(quota, TOGETHER, settings(), *service("old"))
    site.change(*service("new"))
    assert (site.copies(), site.gets()) == ([], {"new"})
    assert "its earlier values were not saved" in site.why()


async def test_they_come_back_with_a_backup():
    old, new = failed(), ConfigBench()
    docs = [doc for kind in KINDS.kinds for doc in old.store.list(kind.name).docs]
    made = plan.make(
        docs, node="n1", namespace="", existing=new.store.get, token="t", with_data=(),
        directory=lambda *_: "/v",
    )  # fmt: skip
    await admit.check(made, Batch(new.store, new.config, new.cache, made.documents()), new.config)
    new.commit(*made.edits, *made.writes)
    rest(new)
    assert (made.warnings, new.gets(), len(new.copies())) == ([], {"old"}, 2)


def test_the_stored_format_is_still_read():
    workload, stored, copy = map(structure_lenient, json.loads(FIXTURE.read_text()))
    assert isinstance(stored, ConfigMap)
    assert saved_config.source_of(copy) == (probation.template_id(workload.template()), stored.key)
    assert (saved_config.original(copy), saved_config.data_of(stored)) == (stored, copy.data)
