"""The sender with the real monitor, controller and API, against receivers on loopback."""

import json
import ssl

import pytest

from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.status import notifier_task as task
from edgek.status.notifications import sending
from edgek.util.net import http_client
from tests.shell.status.notifications.sender import _quick, agent, until
from tests.support.server.rolekit import SIZE, doc
from tests.support.services.webhook import (
    PATH,
    Webhook,
    certificate,
    key,
    notifier,
    private_authority,
    secret,
)

__all__ = ["_quick"]


NOTIFIER = "/apis/edgek.dev/v1/namespaces/default/notifiers/phone"


async def test_one_message_each_way_through_a_restart_and_an_apply():
    async with agent() as a:
        docs = (secret(url=a.url, token="t0ken\n"), notifier(bearerToken=key("token")))
        await a.apply(*docs)
        await a.spoil()
        await a.delivered("Unsettled")
        a.sender.cancel()
        await a.apply(*docs)
        judged = a.judged
        await a.world.nursery.start(a.send)
        await until(lambda: a.judged > judged)
        await a.mend()
        await a.delivered("Resolved")
        assert a.hook.states == ["Unsettled", "Resolved"]
        head, body = a.hook.requests[0]
        assert (head.method, head.target) == (b"POST", PATH.encode())
        assert (b"authorization", b"Bearer t0ken") in list(head.headers)
        assert "\n  Next: " in json.loads(body)["text"]
        assert "ErrImageNeverPull" in json.loads(body)["reasons"][0]["reason"]
        assert "Resolved:\n- Pod default/web" in json.loads(a.hook.requests[1][1])["text"]


async def test_a_failing_receiver_is_retried_without_writes_and_causes_no_loop():
    async with agent() as a:
        a.hook.status = 500
        await a.apply(secret(url=a.url), notifier())
        await a.spoil()
        await until(lambda: "DeliveryFailed" in str(a.status()))
        before, attempts = (await a.client.ask("GET", NOTIFIER)).body, len(a.hook.requests)
        await until(lambda: len(a.hook.requests) > attempts + 3)
        assert (await a.client.ask("GET", NOTIFIER)).body == before
        assert len({json.loads(body)["id"] for _, body in a.hook.requests}) == 1
        await a.mend()
        await until(lambda: a.hook.states[-1] == "Resolved")
        assert [key.kind for key, _ in a.summary().objects] == ["Notifier"]
        a.hook.status = 200
        await a.delivered("Resolved")
        assert a.summary().state == "Settled"
        assert "s3cret" not in f"{before} {a.world.store.list('Event').docs}"


async def test_a_broken_notifier_neither_causes_nor_hides_messages():
    async with agent() as a:
        await a.apply(secret(url=a.url), notifier(), notifier(name="zero", url=key("missing")))
        await until(lambda: a.is_unsettled() and a.judged > 0)
        assert a.hook.states == []
        await a.spoil()
        await a.delivered("Unsettled")
        await a.mend()
        await a.delivered("Resolved")
        assert a.hook.states == ["Unsettled", "Resolved"]


async def test_a_second_cause_is_sent_while_the_first_lasts():
    async with agent() as a:
        await a.apply(secret(url=a.url), notifier())
        await a.spoil()
        await a.delivered("Unsettled")
        await a.world.put_pod("db", status={"phase": "Failed"})
        await until(lambda: len(a.hook.requests) == 2)
        await a.mend()
        await until(lambda: len(a.hook.requests) == 3)
        _, second, third = (json.loads(body) for _, body in a.hook.requests)
        assert [(r["name"], r["new"]) for r in second["reasons"]] == [("db", True), ("web", False)]
        assert (third["state"], third["resolved"][0]["name"]) == ("Unsettled", "web")


async def test_the_heartbeat_writes_nothing_and_only_a_lasting_failure_is_reported():
    async with agent() as a:
        outside = Webhook()

        async def beats_without_writes():
            revision, count = a.world.store.revision(), len(outside.requests)
            await until(lambda: len(outside.requests) > count + 5)
            return a.world.store.revision() == revision

        url = await outside.start(a.world.nursery)
        await a.apply(
            secret(url=a.url, beat=url), notifier(spec={"heartbeat": {"url": key("beat")}})
        )
        await until(lambda: outside.requests and a.status())
        await until(lambda: "checked" in str(a.world.store.list("Notifier").docs))
        assert await beats_without_writes()
        head, _ = outside.requests[0]
        assert (head.method, head.target) == (b"GET", PATH.encode())
        outside.status = 404
        await until(lambda: "HeartbeatFailed" in str(a.status()) and a.is_unsettled())
        await beats_without_writes()  # The Events about it may still be on their way.
        assert await beats_without_writes()
        assert "the heartbeat failed: the receiver answered" in (await a.test()).json()["message"]
        assert "s3cret" not in f"{a.status()} {a.world.store.list('Event').docs}"
        outside.status = 200
        await until(lambda: a.summary().state == "Settled")
        assert a.hook.states == ["Test"]
        (entry,) = a.sending._entries.values()
        await a.client.ask("DELETE", NOTIFIER)
        await until(lambda: entry.beating.cancelled_caught)


@pytest.mark.parametrize("of_host", [False, True])
async def test_an_authority_from_plain_openssl_is_trusted(of_host, tmp_path, monkeypatch):
    def as_in_3_13(default=ssl.create_default_context, **given):
        context = default(**given)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", as_in_3_13)
    monkeypatch.setattr(http_client, "_default_tls", http_client._default_tls.__wrapped__)
    tls, pem = private_authority(tmp_path)
    if of_host:
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    async with agent() as a:
        url = await a.hook.start(a.world.nursery, tls)
        trust = {} if of_host else {"certificateAuthority": key("ca")}
        spec = {**trust, "heartbeat": {"url": key("url"), **trust}}
        a.world.cache.snapshot.owns = lambda obj: False
        await a.apply(secret(url=url, ca=pem), notifier(spec=spec))
        assert (await a.test()).status == 200
        assert [head.method for head, _ in a.hook.requests] == [b"POST", b"GET"]


async def test_only_the_owner_sends():
    async with agent() as a:
        a.world.cache.snapshot.owns = lambda obj: False
        await a.spoil()
        await a.apply(secret(url=a.url), notifier())
        await until(lambda: a.sending._overdue)
        assert a.hook.states == []
        a.world.cache.snapshot.owns = lambda obj: True
        await a.delivered("Unsettled")


async def test_a_full_disk_holds_no_message_back():
    async with agent() as a:
        await a.apply(secret(url=a.url), notifier())
        a.world.cache.snapshot.owns = lambda obj: False
        await a.spoil()
        a.world.store.refuse("the disk is full")
        a.world.cache.snapshot.owns = lambda obj: True
        await until(lambda: a.hook.requests)
        judged = a.judged
        await until(lambda: a.judged > judged + 2)
        a.world.store.refuse("")
        await a.delivered("Unsettled")
        assert a.hook.states == ["Unsettled"]


@pytest.mark.parametrize(
    ("code", "error"),
    [(200, ""), (302, "redirects are not"), (404, "check the URL"), (None, "no answer within")],
)
async def test_a_test_message_reports_what_happened(code, error, monkeypatch):
    if code is None:
        monkeypatch.setattr(sending, "TIMEOUT_S", 0.1)
    async with agent() as a:
        assert (await a.test()).status == 404
        await a.apply(notifier())
        assert "Secret hook does not exist" in (await a.test()).json()["message"]
        await a.apply(secret(url=a.url))
        a.hook.status, a.hook.headers = code, [("location", a.url)]
        answer = await a.test()
        assert answer.status == (503 if error else 200)
        assert error.encode() in answer.body
        assert b"s3cret" not in answer.body
        assert code is None or a.hook.states == ["Test"]
        assert "lastMessage" not in a.status()


@pytest.mark.parametrize(
    ("host", "authority", "error"),
    [
        ("localhost", "its own", ""),
        ("localhost", None, "certificate is not trusted"),
        ("other.invalid", "its own", "not valid for the URL's host"),
        ("localhost", "-----BEGIN CERTIFICATE-----\nä", "holds no valid certificate"),
    ],
)
async def test_https_is_verified(host, authority, error, tmp_path):
    tls, pem = certificate(tmp_path, host)
    async with agent() as a:
        url = await a.hook.start(a.world.nursery, tls)
        spec = {"certificateAuthority": key("ca")} if authority else {}
        ca = pem if authority in ("its own", None) else authority
        await a.apply(secret(url=url, ca=ca), notifier(spec=spec))
        answer = await a.test()
        assert error.encode() in answer.body
        assert b"localhost" not in answer.body
        assert a.hook.states == ([] if error else ["Test"])


async def test_a_receiver_is_checked_once_for_each_change_and_gets_no_message():
    async with agent() as a:
        a.hook.check_status = 404
        await a.apply(secret(url=a.url), notifier())
        await until(lambda: "CheckFailed" in str(a.status()))
        assert "404; check the URL" in a.summary().reason
        a.sender.cancel()
        judged = a.judged
        await a.world.nursery.start(a.send)
        await until(lambda: a.judged > judged)
        assert (a.summary().state, a.hook.checks) == ("Unsettled", 1)
        a.hook.check_status = 405
        await a.apply(secret(url=f"{a.url}2"))
        await until(lambda: a.summary().state == "Settled")
        assert (a.hook.checks, a.hook.requests) == (2, [])


@pytest.mark.parametrize("by", ["test", "spoil", "itself"])
async def test_a_failed_check_ends_with_a_message_or_when_the_server_is_up(by, monkeypatch):
    monkeypatch.setattr(task, "CHECK_AFTER_S", (0, *[0.05] * 500))
    async with agent() as a:
        a.hook.check_status = 503 if by == "itself" else 404
        await a.apply(secret(url=a.url), notifier())
        await until(lambda: "CheckFailed" in str(a.status()))
        a.hook.check_status = 204
        if by != "itself":
            await getattr(a, by)()
        await until(lambda: a.status()["conditions"][0]["status"] == "True")
        assert by == "itself" or a.hook.checks == 1


async def test_a_compose_project_is_told_of_in_its_own_words():
    labels = {COMPOSE_PROJECT: "default"}
    claim = doc("PersistentVolumeClaim", "rows", "default", {"labels": labels})
    async with agent() as a:
        await a.apply(secret(url=a.url), notifier())
        await a.apply(claim | {"spec": SIZE | {"storageClassName": "absent"}})
        await a.delivered("Unsettled")
        assert "New:\n- The volume rows of default: " in json.loads(a.hook.requests[0][1])["text"]
