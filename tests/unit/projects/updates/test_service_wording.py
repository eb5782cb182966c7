"""Verdicts on a Compose service use the names of its file, and advise `edgek compose`."""

import yaml

from edgek.api.kinds.service import ALIASES
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.projects import wording
from edgek.projects.compose.host import SOURCE
from tests.support.benches.groupkit import database
from tests.support.objects.storagekit import manifest
from tests.unit.projects.updates.versions import LABELS, Updated, VersionedProject, service


def my_app(number):
    secret, doc = yaml.safe_load_all(service("my-app", number))
    for meta in (doc["metadata"], doc["spec"]["template"]["metadata"]):
        meta["labels"][COMPOSE_SERVICE] = "my-app"
    aliases = {"annotations": {ALIASES: "another,my_app"}}
    record = manifest("Service", "my-app", meta=aliases, spec={"clusterIP": "None"})
    return yaml.safe_dump_all([secret, doc, yaml.safe_load(record)])


def test_a_crash_advises_the_log_of_the_service():
    site = VersionedProject(my_app(1))
    site.crash("my-app")
    (cause,) = site.summary().causes
    assert cause.remedy == "read why it exits: edgek compose -p default logs my_app"
    assert site.pod_of("my-app").key.name not in site.verdict(site.deployment("my-app")).reason


def test_a_rollback_names_the_service_and_its_file():
    site = VersionedProject(my_app(1), ruled=True)
    site.up(my_app(2))
    site.advance(10)
    site.crash("my-app")
    site.work()
    verdict = site.verdict(site.deployment("my-app"))
    assert "service my_app exited" in verdict.reason
    assert "put my-app:1 back into the Compose file" in verdict.remedy


def test_a_folder_is_named_by_its_path():
    claim = yaml.safe_load(database()[0])
    claim["metadata"] |= {"labels": LABELS, "annotations": {SOURCE: "data"}}
    site = VersionedProject(yaml.safe_dump(claim))
    assert wording.claim_title("default", "tables", site.snapshot) == "the folder ./data"


def test_a_version_that_is_being_undone_is_offered_no_more_time(monkeypatch):
    monkeypatch.setattr("tests.support.benches.groupkit.DEADLINE_S", 600)
    site = Updated(ruled=True)
    site.advance(40)

    def advice():
        return "".join(it.remedy for it in site.verdict(site.deployment("web")).warnings)

    assert "rollout extend" in advice()
    site.keep_crashing()
    assert site.is_rewinding()
    assert "rollout extend" not in advice()
