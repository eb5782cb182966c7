"""--since on `why`, `events` and `status`, against a server with a scripted journal."""

import json
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import click
import pytest

from edgek.api import event_facts as facts
from edgek.api.answers.timeline import PATH
from edgek.api.kinds.node import PART_TIME
from edgek.api.meta import ObjectKey
from edgek.cli.inspect import since
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.journal.occurrence import Gap, GapCause, Subject
from edgek.controllers.runtime.events import event_document, put_event
from edgek.server import routes
from tests.support.occurrences import Night, at, bad_night
from tests.support.server.command import Edgek
from tests.support.server.rolekit import binding, cluster, doc, pod, rule, workload

WHY = ("why", "deploy/collector", "-n", "shop", "--since", "12h")


@asynccontextmanager
async def site(night, tmp_path, **options):
    async with cluster(past=night.gather, now=lambda: at("09:00"), **options) as it:
        edgek = Edgek(it.world, tmp_path)
        edgek.environment["TZ"] = "UTC"
        yield it, edgek


async def test_why_tells_the_night_of_a_deleted_workload_in_local_time(tmp_path):
    night = bad_night()
    night.gaps.append(Gap(host="roof", cause=GapCause.NO_ANSWER, since=at("08:00")))
    async with site(night, tmp_path) as (_, edgek):
        assert (await edgek(*WHY)).splitlines() == [
            "02:58  attic   Disk space ran short: 0 B is free on the disk of /srv.",
            "03:00  attic   collector exited with code 28, and again 4 times until 03:06.",
            "03:40  attic   The host went silent.",
            "03:41  attic   collector moved from attic to cellar because its host went silent, "
            "and was ready after 3 s.",
            "07:12  attic   The host is back, after a boot. It had lost power or crashed.",
            "08:30  cellar  root changed the image of collector to collector:4.",
            "Missing: the events of roof: no answer in time (from 08:00).",
            "It does not exist now.",
        ]  # No host keeps the log, so there is no next step.
        edgek.environment["TZ"] = "WEST3:03"
        first = (await edgek(*WHY)).splitlines()[:4]
        assert [line[:15] for line in first[::3]] == ["Thu 07 Jan 2027", "Fri 08 Jan 2027"]
        assert first[2].endswith("until Fri 08 Jan 00:03.")


async def test_status_and_events_tell_it_too(tmp_path):
    night = bad_night()
    night.change("08:40", user="eve\n09:00 \x1b[2J", fields="env")
    async with site(night, tmp_path) as (_, edgek):
        page = await edgek("status", "--since", "12h")
        assert page.startswith("01:00  roof    The host became short of memory.\n")
        assert r"eve\n09:00 \x1b[2J changed env of shop/collector." in page
        assert "The cluster is Settled now." in page
        found = await edgek("events", "-n", "shop", "--since", "12h", "--warnings", "-o", "json")
        assert [it["reason"] for it in json.loads(found)["entries"]] == [facts.EXITED]
        assert "It is Settled now" in await edgek("status", "shop", "--since", "1h")
        assert "check the name" in await edgek("why", "deploy/typo", "--since", "1h", code=1)
        why = json.loads(await edgek("why", "ns/shop", "-o", "json"))
        assert why["settled"]["state"] == "Settled"


async def test_a_reader_gets_only_what_the_roles_allow(tmp_path):
    night, teller = bad_night(), Subject("Deployment", "bank", "teller")
    night.exit("08:40", "vault", 1, teller, name="teller-1")
    night.of_host("08:41", "attic", "EvictionBlocked", message="bank/teller-1", warning=True)
    night.of_host("08:42", "vault", facts.HOST_GONE, "attic")
    night.gaps.append(Gap(host="vault", cause=GapCause.AWAY))
    night.gaps.append(Gap(host="attic", cause=GapCause.TRIMMED, namespace="bank", owner=teller))
    async with site(night, tmp_path) as (it, _):

        def ask(user, part=""):
            return it.ask(user, "GET", f"{PATH}{part}?sinceSeconds=43200")

        everything = json.dumps((await ask("")).json())
        for part in ("", "/namespaces/-/shop", "/deployments/shop/collector"):
            told = (await ask("vera", part)).json()
            for word in ("bank", "teller", "vault", "roof", "/srv", "a boot"):
                assert word in everything
                assert word not in json.dumps(told)
            assert facts.HOST_GONE in (entry["reason"] for entry in told["entries"])
            assert "your role does not cover" in told["missing"][-1]["text"]
        assert (await ask("nobody")).json()["entries"] == []
        for part in ("/namespaces/-/bank", "/deployments/bank/teller", "/nodes/-/attic"):
            assert (await ask("vera", part)).status == 403


class Logs:
    def __init__(self):
        self.asked = []

    async def logs(self, pod, container, **options):
        self.asked.append((container, options["previous"], options["tail"]))
        yield b"No space left on device\n"


async def test_the_last_line_is_quoted_to_who_may_read_logs(tmp_path):
    night, logs = Night(), Logs()
    async with site(night, tmp_path, pod_io=logs) as (it, edgek):
        await it.put(pod("solo", nodeName="n1"))
        rules = [rule("list", "events"), rule("get", "pods")]
        await it.put(doc("Role", "r", rules=rules), binding("lee", "r", of="Role"))
        uid = it.world.store.get(ObjectKey("Pod", "shop", "solo"))["metadata"]["uid"]
        about = Subject("Pod", "shop", "solo", uid)
        night.add("03:00", "n1", about, facts.EXITED, container="c", exit_code=28, run=0)
        for user, quote in (("lee", ""), ("vera", "No space left on device")):
            told = await it.ask(user, "GET", f"{PATH}/pods/shop/solo?sinceSeconds=43200")
            assert [entry["quote"] for entry in told.json()["entries"]] == [quote]
            assert bool(told.json()["next"]) == bool(quote)
        assert logs.asked == [("c", False, 1)]
        first, *_, last = (await edgek("why", "solo", "-n", "shop", "--since", "12h")).splitlines()
        assert first.endswith('exited with code 28: "No space left on device"')
        assert last == "Next: edgek logs -n shop solo -c c   # the run that ended at 03:00"


async def test_events_of_a_workload_include_those_of_its_present_and_former_pods(tmp_path):
    night = Night()
    async with site(night, tmp_path) as (it, edgek):
        await it.put(workload("StatefulSet", "db"))
        await it.world.cache.wait_revision(it.world.store.revision())
        snapshot = it.world.cache.snapshot
        db = snapshot.find(ObjectKey("StatefulSet", "shop", "db"))
        owner = {"apiVersion": "apps/v1", "kind": db.KIND, "name": "db", "uid": db.metadata.uid}
        owned = {"ownerReferences": [owner | {"controller": True}]}
        await it.put(pod("db-0", meta=owned), pod("db-1"), pod("db-2"))
        night.of_pod("01:00", "n1", "Started", "db-1", Subject("StatefulSet", "shop", "db"))
        await it.world.cache.wait_revision(it.world.store.revision())
        pods = [snapshot.find(ObjectKey("Pod", "shop", f"db-{n}")) for n in range(3)]
        for about in (db, *pods):
            text = f"<{about.key.name}>"
            made = event_document(about, "Normal", "R", text, component="c", host="n1", now=1e9)
            await it.world.store.commit([put_event(made)])
        found = await edgek("events", "-n", "shop", "--for", "sts/db")
        assert [f"<db{end}>" in found for end in ("", "-0", "-1", "-2")] == [True] * 3 + [False]


async def test_an_older_agent_is_named_as_too_old(tmp_path, monkeypatch):
    def as_released(method, path):
        parts = tuple(path.split("/")[4:])
        is_new = parts[:1] == ("timeline",)
        return routes._resource(method, "edgek.dev", "v1", parts) if is_new else parse(method, path)

    parse = routes.parse
    monkeypatch.setattr(routes, "parse", as_released)
    async with site(Night(), tmp_path) as (_, edgek):
        assert "the agent is too old for --since" in await edgek(*WHY, code=1)


def test_since_takes_a_duration_or_a_time():
    assert since.parse("1h30m") == {"sinceSeconds": "5400"}
    assert since.parse("2026-01-31T18:00+01:00") == {"sinceTime": "2026-01-31T17:00:00Z"}
    for text, hour in (("03:00", 3), ("3am", 3), ("yesterday", 0), ("today", 0)):
        moment = datetime.fromisoformat(since.parse(text)["sinceTime"])
        assert (moment.astimezone().hour, moment <= datetime.now(UTC)) == (hour, True)
    for text in ("", "12", "-1h", "soon", "2999-01-01 00:00"):
        with pytest.raises(click.BadParameter, match="a duration such as 12h"):
            since.parse(text)


async def crashed(it, night, status=None):
    """The pod `solo` has crashed on n2 at 03:00."""
    await it.put(doc("Node", "n2"), pod("solo", nodeName="n2"))
    if status:
        merge = {"content-type": "application/merge-patch+json"}
        body = {"status": {"phase": "Running", "containerStatuses": [status]}}
        done = await it.ask("", "PATCH", "/api/v1/namespaces/shop/pods/solo/status", body, **merge)
        assert done.status == 200, done.body
    uid = it.world.store.get(ObjectKey("Pod", "shop", "solo"))["metadata"]["uid"]
    about = Subject("Pod", "shop", "solo", uid)
    night.add("03:00", "n2", about, facts.EXITED, container="c", exit_code=28, run=0)


async def test_no_log_is_offered_whose_host_is_away(tmp_path):
    night = Night()
    async with site(night, tmp_path, pod_io=Logs()) as (it, edgek):
        await crashed(it, night)
        night.exit("03:30", "n2")
        it.world.cache.present(NodeLiveness(away={"n2": Away(at("04:00"))}))
        for words in (WHY[:4], ("why", "pod/solo", "-n", "shop"), ("why", "node/n2"), ("status",)):
            step = (await edgek(*words, "--since", "12h")).splitlines()[-1]
            assert step.startswith("Next: ")
            assert "logs" not in step
        assert "Next: edgek why node/n2 " in await edgek(*WHY)
        edgek.environment["TZ"] = "EAST-5:30"
        assert "away since 09:30" in await edgek("why", "node/n2", "--since", "12h")


async def test_why_says_once_that_the_conditions_of_a_silent_host_are_unknown(tmp_path):
    kinds = ("Ready", "DiskPressure", "MemoryPressure")
    status = {"conditions": [{"type": kind, "status": str(kind == "Ready")} for kind in kinds]}
    merge = {"content-type": "application/merge-patch+json"}
    async with site(Night(), tmp_path) as (it, edgek):
        await it.put(doc("Node", "n2"))
        await it.ask("", "PATCH", "/api/v1/nodes/n2/status", {"status": status}, **merge)
        it.world.cache.present(NodeLiveness(away={"n2": Away(at("04:00"))}))
        assert (await edgek("why", "node/n2")).count(" is Unknown") == 1
        assert (await edgek("why", "node/n2", "-v")).count(" is Unknown") >= len(kinds)


async def test_a_part_time_host_that_has_not_answered_yet_is_not_just_settled(tmp_path):
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    merge = {"content-type": "application/merge-patch+json"}
    why = ("why", "node/n2", "--since", "12h")
    async with site(Night(), tmp_path) as (it, edgek):
        await it.put(doc("Node", "n2", meta={"labels": {PART_TIME: "true"}}))
        await it.ask("", "PATCH", "/api/v1/nodes/n2/status", {"status": status}, **merge)
        assert "It is Settled now." in await edgek(*why)
        it.world.cache.present(NodeLiveness(unknown=frozenset({"n2"})))
        assert "Settled now: it is a part-time host, and has not answered" in await edgek(*why)
        assert "no answer yet from n2" in await edgek("status")


@pytest.mark.parametrize("doubt", ["", "unseen", "cut_off"])
async def test_only_a_witness_of_its_going_says_that_a_host_was_not_shut_down(tmp_path, doubt):
    night, more = Night(), {doubt: facts.TRUE} if doubt else {}
    about = Subject("Node", "", "n2", "u")
    night.add("03:00", "n1", about, facts.HOST_GONE, cause=facts.PART_TIME, **more)
    async with site(night, tmp_path) as (_, edgek):
        told = await edgek("why", "node/n2", "--since", "12h")
    assert "The part-time host went silent" in told
    assert ("without a shutdown" in told) == (not doubt)


BACK_OFF = {"waiting": {"reason": "CrashLoopBackOff"}}


@pytest.mark.parametrize(
    ("state", "restarts", "is_offered"),
    [(BACK_OFF, 0, True), ({"running": {}}, 1, True), (BACK_OFF, 1, False)],
)
async def test_the_step_shows_the_same_run_during_a_back_off_and_after_it(
    tmp_path, state, restarts, is_offered
):
    night = Night()
    status = {"name": "c", "image": "app:1", "imageID": "", "ready": False, "state": state}
    status |= {"restartCount": restarts, "lastState": {"terminated": {"exitCode": 28}}}
    async with site(night, tmp_path, pod_io=Logs()) as (it, edgek):
        await crashed(it, night, status)
        page = await edgek("why", "pod/solo", "-n", "shop", "--since", "12h")
        assert ("Next: edgek logs" in page) == is_offered
        assert ("solo -c c --previous" in page) == is_offered


async def test_what_neither_exists_nor_has_a_past_is_not_found(tmp_path):
    night = bad_night()
    night.gaps.append(Gap(host="roof", cause=GapCause.COPY_ONLY, since=at("08:00")))
    async with site(night, tmp_path) as (it, edgek):
        await it.put(workload("Deployment", "collector"))
        said = await edgek("why", "deploy/collector", "-n", "bank", "--since", "12h", code=1)
        for part in ("not found", "in the namespace bank", "events are missing", "add -n shop"):
            assert part in said
        assert "roof while off or out of reach" in await edgek(*WHY)
        await it.put(workload("Deployment", "teller", "bank"))
        refused = await it.ask("vera", "GET", f"{PATH}/deployments/shop/teller?sinceSeconds=60")
        assert (refused.status, b"bank" in refused.body) == (404, False)


async def test_a_service_has_no_past_and_names_what_is_behind_it(tmp_path):
    async with site(Night(), tmp_path) as (it, edgek):
        spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "clusterIP": "None"}
        behind = pod("web", meta={"labels": {"app": "web"}})
        await it.put(doc("Service", "web", spec=spec), pod("other"), behind)
        page = await edgek("why", "svc/web", "-n", "shop", "--since", "1h")
        assert "Missing: the changes of this Service, which are not recorded." in page
        assert "Next: edgek why pod/web --since 1h -n shop " in page
