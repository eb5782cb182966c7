"""A mock CA, written from RFC 8555 and RFC 9773, for what pebble does not do."""

import datetime
import json
import subprocess
import sys
import threading

import josepy
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from edgek.controllers.certificates.acme import child, process
from edgek.controllers.certificates.acme.model import AcmeFailed, AskRenewal, Http01, Register

from .conftest import account_at, order_of, serving

pytestmark = pytest.mark.netns

KEY = ec.generate_private_key(ec.SECP256R1())
CERTIFICATE_ID = "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE"  # the example of RFC 9773
WINDOW = {"start": "2025-01-02T04:00:00Z", "end": "2025-01-03T04:00:00.5Z"}


def certificate(public_key, name="a.example.test"):
    authority = bytes.fromhex("69885B6B87464041E1B37B847BA0AE2CDE01C8D4")
    subject = x509.Name.from_rfc4514_string("CN=mock")
    days = datetime.datetime(2025, 1, 1), datetime.datetime(2025, 2, 1)
    builder = (
        x509.CertificateBuilder(subject, subject, public_key, 0x87654321, *days)
        .add_extension(x509.AuthorityKeyIdentifier(authority, None, None), False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), False)
    )
    return builder.sign(KEY, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


OLD = certificate(KEY.public_key())


def problem(status, kind, detail="", headers=(), **more):
    return status, {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail, **more}, headers


class Mock:
    """`first[path]` lists answers that come before the right one."""

    def __init__(self):
        self.first, self.orders, self.headers, self.issued = {}, [], [], ""

    def __call__(self, request):
        self.headers += request.headers
        payload = request.json and json.loads(josepy.b64decode(request.json["payload"]) or "0")
        if request.path == "/newOrder":
            self.orders.append(payload)
        if self.first.get(request.path):
            return self.first[request.path].pop(0)
        if request.path == "/finalize":
            csr = x509.load_der_x509_csr(josepy.b64decode(payload["csr"]))
            self.issued = certificate(csr.public_key())
        names = ("newNonce", "newAccount", "newOrder", "renewalInfo", "finalize", "certificate")
        body = {name: f"{self.url}/{name}" for name in names}
        body |= {"status": "valid" if self.issued else "ready", "authorizations": []}
        if request.path == f"/renewalInfo/{CERTIFICATE_ID}":
            return 200, {"suggestedWindow": WINDOW}, {"Retry-After": "7200"}
        headers = {"Replay-Nonce": "bm9uY2U", "Location": f"{self.url}/it"}
        return 200, self.issued if request.path == "/certificate" else body, headers

    def order(self, **more):
        return child.answer(order_of(account_at(self.url), Http01(), "a.example.test", **more))


@pytest.fixture
def mock():
    with serving(mock := Mock()) as mock.url:
        yield mock


DATES = {"Date": "Mon, 01 Jan 2001 00:00:00 GMT", "Retry-After": "Mon, 01 Jan 2001 02:00:00 GMT"}


@pytest.mark.parametrize(
    ("answer", "words", "kind", "wait_s"),
    [
        (problem(429, "rateLimited", "busy", {"Retry-After": "90"}), "busy", "rateLimited", 90),
        (problem(429, "rateLimited", "too many", DATES), "too many", "rateLimited", 7200),
        ((429, "slow down", {"Retry-After": "9" * 400}), "slow down", "rateLimited", 7 * 86400),
        ((503, "<h1>Away</h1>", {"Retry-After": "soon"}), "503 <h1>Away", "serverInternal", 0),
        (problem(400, "compound", subproblems=[{"detail": "no such TLD"}]), "TLD", "compound", 0),
        (problem(403, "caa", "a\n\x1b[2Jb" + "c" * 9000), "caa: a [2Jbc", "caa", 0),
        ((200, "[]"), "nonce", "", 0),
    ],
)  # fmt: skip
def test_a_refusal_has_the_words_and_the_wait_and_is_not_repeated(
    mock, answer, words, kind, wait_s
):
    mock.first["/newOrder"] = [answer]
    message, _, *rest = mock.order()["failed"]
    assert message.startswith("place the order: ")
    assert words in message
    assert message.isprintable()
    assert len(message) <= 1000
    assert (rest, len(mock.orders)) == ([kind, wait_s], 1)


def test_stale_nonces_and_a_short_outage_do_not_lose_the_certificate(mock):
    mock.first = {"/newOrder": [problem(400, "badNonce")] * 3, "/certificate": [(502, "")]}
    assert mock.order()["chain"] == mock.issued


@pytest.mark.parametrize(
    ("path", "body", "words"),
    [
        ("/certificate", OLD, "for another key or other names"),
        ("/certificate", "<html>", "finish the order: "),
        ("/it", {"status": "invalid", "error": {"detail": "withdrawn"}}, "withdrawn"),
        ("/", {"a": "page"}, "it is not an ACME directory"),
    ],
)
def test_a_wrong_answer_is_no_certificate(mock, path, body, words):
    mock.first[path] = [(200, body, {"Replay-Nonce": "bm9uY2U"})] * 2
    assert words in mock.order()["failed"][0]


def test_a_renewal_names_what_it_replaces_unless_the_ca_refuses_that(mock):
    mock.first["/newOrder"] = [problem(409, "alreadyReplaced")]
    assert "chain" in mock.order(replaces=OLD, profile="shortlived")
    assert [each.get("replaces") for each in mock.orders] == [CERTIFICATE_ID, None]
    assert [each["profile"] for each in mock.orders] == ["shortlived"] * 2


def test_the_window_comes_without_the_hosts_proxy_or_netrc(mock, monkeypatch, tmp_path):
    (tmp_path / "netrc").write_text("default login a password b")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    monkeypatch.delenv("no_proxy")
    with serving(lambda _: (502, "the proxy")) as proxy:
        monkeypatch.setenv("http_proxy", proxy)
        found = trio.run(process.run, AskRenewal(account_at(mock.url), OLD))
    assert (found.window, found.retry_after_s) == ((1735790400, 1735876800.5), 7200)
    assert "Authorization" not in mock.headers


def test_a_window_that_is_backwards_is_refused(mock):
    backwards = {"suggestedWindow": {"start": WINDOW["end"], "end": WINDOW["start"]}}
    mock.first[f"/renewalInfo/{CERTIFICATE_ID}"] = [(200, backwards)]
    assert "ends before" in child.answer(AskRenewal(account_at(mock.url), OLD))["failed"][0]


def test_a_ca_that_is_down():
    assert (
        "Connection refused"
        in child.answer(Register(account_at("https://127.0.0.1:9")))["failed"][0]
    )


def test_a_ca_that_hangs_meets_the_deadline(monkeypatch):
    monkeypatch.setattr(process, "CLEANUP_S", 120)  # On a busy machine the child starts late.
    done = threading.Event()
    with serving(lambda _: (done.wait(), (500, ""))[1]) as url:
        try:
            with pytest.raises(AcmeFailed, match="no result in time"):
                trio.run(process.run, Register(account_at(url)), 0.5)
        finally:
            done.set()


def test_a_child_that_dies_is_a_failure(monkeypatch):
    monkeypatch.setattr(process, "_START", "raise SystemExit(3)")
    with pytest.raises(AcmeFailed, match="ended with code 3"):
        trio.run(process.run, Register(account_at("https://127.0.0.1:9")))


def test_the_agents_side_loads_none_of_the_libraries():
    code = "import sys, edgek.controllers.certificates.acme.process; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "edgek.controllers.certificates.acme.model" in loaded
    assert not {"acme", "josepy", "lexicon", "dns", "requests"} & set(loaded)
