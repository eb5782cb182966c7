"""The three forms of a message, and the Notifier's own rules and status."""

import json
from email.header import decode_header, make_header

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.kinds.notifier import Notifier
from edgek.api.meta import ObjectKey
from edgek.errors import Invalid
from edgek.status.behaviours.notifier import CHECK_S
from edgek.status.behaviours.registry import settled
from edgek.status.notifications.messages import Message, render, text_of
from edgek.status.notifications.record import NotifiedCause
from tests.support.benches.controllerkit import Bench
from tests.support.services.webhook import cause, email, key, notifier, secret

WEB = ObjectKey("Pod", "shop", "web")


def advised(step):
    """The parts of a cause of manifests."""
    parts = {"projects": [], "happened": "It fails.", "log": [], "now": "It is off.", "choices": []}
    return {"remedy": step, "message": parts | {"next": f"{step}."}}


def rendered(doc, *texts):
    causes = [cause("web", it, kind="Pod", namespace="shop", **advised("fix it")) for it in texts]
    return render(structure_lenient(doc).spec, message(causes, new={c.id for c in causes}))


def message(causes, state="Unsettled", **more):
    return Message(id="x-1", state=state, node="n1", at=0.0, causes=causes, **more)


def test_the_json_document():
    post = rendered(notifier(spec={"clusterName": "barn"}), 'it said "no"')
    news = {"id": cause("web", kind="Pod", namespace="shop").id, "new": True}
    assert json.loads(post.body) == {
        "id": "x-1",
        "state": "Unsettled",
        "cluster": "barn",
        "node": "n1",
        "time": "1970-01-01T00:00:00Z",
        "title": "Cluster barn is Unsettled",
        "text": 'New:\n- Pod shop/web: it said "no"\n  It is off.\n  Next: fix it.\n'
        "Sent by host n1, 1970-01-01T00:00:00Z",
        "reasons": [{**WEB._asdict(), "reason": 'it said "no"', "remedy": "fix it", **news}],
        "reasonCount": 1,
        "reminder": False,
        "warnings": [],
        "warningCount": 0,
        "resolved": [],
        "resolvedCount": 0,
    }


def test_the_news_comes_first_and_only_it_has_details():
    known, new = (
        cause("db", **advised("wait")),
        cause("tls", "it expires", "Warning", affects=(WEB,) * 5),
    )
    resolved = {"w": NotifiedCause(key=WEB, reason="it\ncrashed"), "undescribed": NotifiedCause()}
    spec = structure_lenient(notifier(spec={"namespaces": ["shop"]})).spec
    sent = json.loads(render(spec, message([known, new], new={new.id}, resolved=resolved)).body)
    assert sent["title"] == "The edgek cluster has a warning in namespace shop"
    assert sent["text"].splitlines()[:-1] == [
        "New:",
        "- Deployment default/tls: warning: it expires",
        "  Affects: Pod shop/web, Pod shop/web, Pod shop/web and 2 more",
        "Resolved:",
        "- Pod shop/web: it crashed",
        "Still open:",
        "- Deployment default/db: it fails",
        "- and 1 more; see edgek status",
    ]
    names = [[entry["name"] for entry in sent[key]] for key in ("reasons", "warnings", "resolved")]
    assert (names, sent["resolvedCount"]) == ([["db"], ["tls"], ["web"]], 2)
    reminder = json.loads(render(spec, message([known])).body)
    assert reminder["reminder"]
    assert "Next: wait." in reminder["text"]


def test_long_reasons_are_shortened_before_any_cause_is_left_out():
    assert rendered(notifier("ntfy"), *["🌱" * 900] * 20).body.count(b"- Pod shop/web") == 20


def test_slack_gets_no_mentions_links_or_markup():
    doc = notifier("slack", spec={"clusterName": "<@U1>"})
    sent = json.loads(rendered(doc, "<!channel> &lt; *a*\n- Node n2: gone\x1b\ud800").body)
    assert sent["mrkdwn"] is False
    assert sent["text"].splitlines()[:3] == [
        "Cluster &lt;@U1&gt; is Unsettled",
        "New:",
        "- Pod shop/web: &lt;!channel&gt; &amp;lt; *a* - Node n2: gone  ",
    ]


@pytest.mark.parametrize("name", ["barn", "Gewächshaus 🌱", "=?utf-8?q?x?="])
def test_ntfy_gets_its_title_in_ascii(name):
    post = rendered(notifier("ntfy", spec={"clusterName": name}, priority=5), "x")
    title = post.headers["X-Title"]
    assert title.isascii()
    assert str(make_header(decode_header(title))) == f"Cluster {name} is Unsettled"
    assert post.headers["X-Priority"] == "5"


@pytest.mark.parametrize("text", ["short", "ä" * 80, "🌱" * 5000], ids=len)
def test_ntfy_never_gets_so_much_that_it_makes_an_attachment(text):
    body = rendered(notifier("ntfy"), *[text] * 500).body
    assert len(body) < 4096
    assert f"- and {500 - body.decode().count('- Pod')} more" in body.decode()


@pytest.mark.parametrize(
    ("doc", "error"),
    [
        (notifier(spec={"slack": {"url": key("url")}}), "only one of webhook, ntfy, slack"),
        ({**notifier(), "spec": {}}, "one of webhook, ntfy, slack, email is required"),
        (notifier("ntfy", priority=6), "spec.ntfy.priority"),
        (notifier("slack", priority=1), "spec.slack.priority"),
        (notifier(spec={"clusterName": "a\r\nb"}), "spec.clusterName"),
        (notifier(url={**key("url"), "optional": True}), "cannot be optional"),
        (notifier(url={"name": "https://x.invalid/s3cret", "key": "url"}), "webhook.url.name"),
        (notifier(spec={"namespaces": ["Shop"]}), r"spec.namespaces\[0\]"),
        (notifier(spec={"remindEvery": "5s"}), "at least 1m"),
        (notifier(spec={"heartbeat": {"url": key("url"), "interval": "0s"}}), "at least 10s"),
        (notifier(spec={"heartbeat": {"url": "https://x.invalid/s3cret"}}), "spec.heartbeat.url"),
        (email(host="smtp://me:s3cret@x.invalid"), "spec.email.host"),
        (email(to=[]), "1 to 20 addresses"),
        (email(to=["a@x.invalid\r\nBcc: b@x.invalid"]), r"spec.email.to\[0\]"),
        (email(**{"from": "a@x.invalid\n"}), "spec.email.from"),
        (email(tls="ssl"), "StartTLS, Implicit, None"),
        (email(username=key("u")), "spec.email.password"),
        (email(username=key("u"), password="s3cret"), "spec.email.password"),
        (email(host="x.invalid", tls="None", username=key("u"), password=key("p")), "plain text"),
        (notifier(url="https://x.invalid/s3cret"), "spec.webhook.url"),
    ],
)
def test_bad_manifests_are_refused(doc, error):
    with pytest.raises(Invalid, match=error) as raised:
        admit(doc, create=True)
    assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        (None, "Secret hook does not exist in namespace default"),
        ({"other": "x"}, "Secret hook has no key url"),
        ({"url": ""}, "one line of ASCII"),
        ({"url": "https://x.invalid/s3cret\r\nX: y"}, "one line of ASCII"),
        ({"url": "x.invalid/s3cret"}, "must hold a URL such as"),
        ({"url": "https://x.invalid:s3cret/"}, "must hold a URL such as"),
        ({"url": "https://me:s3cret@x.invalid/"}, "without a user name"),
    ],
)
def test_an_unusable_secret_makes_it_unsettled_until_it_is_fixed(values, problem):
    bench = Bench()
    bench.apply(*map(json.dumps, [notifier(), *([secret(**values)] if values else [])]))
    bench.settle()

    def shown():
        obj = bench.snapshot.get(Notifier, "default", "phone")
        return obj.status.conditions[0], settled(obj, bench.snapshot, bench.now + CHECK_S)

    ready, verdict = shown()
    assert (ready.status, ready.reason, verdict.state) == ("False", "BadSecret", "Unsettled")
    assert problem in ready.message == verdict.reason
    assert "s3cret" not in ready.message
    bench.apply(json.dumps(secret(url="https://x.invalid/s3cret\n")))
    bench.settle()
    ready, verdict = shown()
    assert (ready.status, verdict.state) == ("True", "Settled")


def test_a_sentence_is_resolved_once_and_not_while_it_is_open():
    words = advised("wait")["message"] | {"projects": ["shop"], "happened": "It is full."}
    sentences = {"a": "It failed.", "b": "It failed.", "c": "It is full."}
    resolved = {name: NotifiedCause(key=WEB, happened=text) for name, text in sentences.items()}
    text = text_of(message([cause("web", message=words)], resolved=resolved))
    assert text.startswith("Resolved:\n- It failed.\nStill open:\n- It is full.\nSent by")
