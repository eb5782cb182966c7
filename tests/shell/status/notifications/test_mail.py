"""E-mail, against aiosmtpd and against broken servers on loopback."""

import email.policy
import gc
import socket
import warnings
from contextlib import contextmanager
from functools import partial

import pytest
import trio
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from edgek.api.codec import structure_lenient
from edgek.status.notifications import mail, sending
from edgek.status.notifications.messages import Message
from edgek.status.notifications.receiver import NotDelivered, Receiver
from tests.shell.status.notifications.sender import _quick, agent, until  # noqa: F401
from tests.support.services import webhook
from tests.support.services.webhook import cause, key, private_authority, secret

PASSWORD = "s3cret with spaces"
pytestmark = [
    pytest.mark.real_clock,
    # aiosmtpd does not count implicit TLS as TLS, and uses an attribute that it has deprecated.
    pytest.mark.filterwarnings("ignore:Requiring AUTH while not", "ignore:Session.login_data"),
]


class Mailboxes:
    def __init__(self):
        self.mails, self.logins, self.closed, self.answer = [], [], set(), "250 OK"

    def login(self, _server, _session, _envelope, _mechanism, given):
        self.logins.append(given.login)
        return AuthResult(success=given.password == PASSWORD.encode(), handled=False)

    async def handle_RCPT(self, _server, _session, envelope, address, _options):
        if address in self.closed:
            return "450 s3cret"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server, _session, envelope):
        parsed = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.mails.append((envelope.rcpt_tos, parsed))
        return self.answer


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return private_authority(tmp_path_factory.mktemp("ca"))


@contextmanager
def server(tls, authority, login=True):
    boxes = Mailboxes()
    with socket.create_server(("127.0.0.1", 0)) as free:
        boxes.port = free.getsockname()[1]
    options = {
        "StartTLS": {"tls_context": authority[0], "require_starttls": True},
        "Implicit": {"ssl_context": authority[0], "auth_require_tls": False},
        "None": {"auth_require_tls": False},
    }[tls]
    options |= {"authenticator": boxes.login, "auth_required": login, "server_hostname": "mail"}
    controller = Controller(boxes, "127.0.0.1", boxes.port, ready_timeout=60, **options)
    controller.start()
    try:
        yield boxes
    finally:
        with warnings.catch_warnings():  # aiosmtpd abandons the connections that are still ending.
            warnings.simplefilter("ignore", ResourceWarning)
            controller.stop()
            del controller
            gc.collect()


async def send(port, pem="", password=PASSWORD, reason="it fails", spec=(), **fields):
    notifier = structure_lenient(webhook.email(spec, port=port, **fields))
    fault = cause("web", reason)
    message = Message(id="x-1", state="Unsettled", node="n1", at=0, causes=[fault], new={fault.id})
    receiver = Receiver(authority=pem, username="barn", password=password)
    await sending.send(notifier.spec, receiver, message, set())


async def refusal(*args, **fields):
    with pytest.raises(NotDelivered) as raised:
        await send(*args, **fields)
    assert "s3cret" not in str(raised.value)
    return raised.value.message


@pytest.mark.parametrize("tls", ["StartTLS", "Implicit", "None"])
async def test_it_logs_in_and_delivers(tls, authority):
    with server(tls, authority) as boxes:
        await send(boxes.port, authority[1], tls=tls)
    ((to, sent),) = boxes.mails
    assert (to, boxes.logins) == (["ann@barn.invalid"], [b"barn"])
    assert (sent["From"], sent["Subject"]) == (
        "edgek@barn.invalid",
        "The edgek cluster is Unsettled",
    )
    assert "- Deployment default/web: it fails" in sent.get_content()


@pytest.mark.parametrize("name", ["Gewächshaus 🌱" * 4, "=?utf-8?q?x=0D=0ABcc:_b@x.invalid?="])
async def test_users_text_stays_text(name, authority):
    reason = "ä\r\n.\r\nMAIL FROM:<b@x.invalid>\nBcc: b@x.invalid\u2028" + "x" * 2000
    with server("None", authority, login=False) as boxes:
        await send(boxes.port, password="", reason=reason, tls="None", spec={"clusterName": name})
    ((_, sent),) = boxes.mails
    assert (sent["Subject"], sent["Bcc"]) == (f"Cluster {name} is Unsettled", None)
    _, line, _ = sent.get_content().splitlines()
    assert "ä  .  MAIL FROM:<b@x.invalid> Bcc: b@x.invalid xxx" in line


@pytest.mark.parametrize(
    ("tls", "fields", "error"),
    [
        ("None", {}, "does not offer STARTTLS"),
        ("StartTLS", {"pem": ""}, "certificate is not trusted"),
        ("Implicit", {"pem": "", "tls": "Implicit"}, "certificate is not trusted"),
        ("StartTLS", {"host": "127.0.0.1"}, "certificate is not trusted: IP address mismatch"),
        ("StartTLS", {"tls": "Implicit"}, "TLS failed"),
        ("StartTLS", {"tls": "None"}, "offers no login"),
        ("StartTLS", {"password": ""}, "refused the sender with SMTP status 530"),
    ],
)
async def test_no_password_is_sent_without_verified_tls(tls, fields, error, authority):
    with server(tls, authority) as boxes:
        assert error in await refusal(boxes.port, **{"pem": authority[1], **fields})
    assert boxes.logins == boxes.mails == []


async def test_no_password_is_sent_in_plain_text_if_localhost_is_another_host(
    authority, monkeypatch
):
    monkeypatch.setattr(mail, "ip_address", lambda _, real=mail.ip_address: real("192.0.2.1"))
    with server("None", authority) as boxes:
        assert "as plain text" in await refusal(boxes.port, tls="None")
    assert boxes.logins == []


async def test_a_server_that_refuses_or_is_down(authority):
    with server("StartTLS", authority) as boxes:
        attempt = partial(refusal, boxes.port, authority[1])
        assert "refused the login with SMTP status 535" in await attempt("s3cret but wrong")
        boxes.answer = "554 s3cret"
        assert await attempt() == "the server answered with SMTP status 554"
    assert await attempt() == "connection refused"


@pytest.mark.parametrize(
    ("tls", "line", "error"),
    [
        ("StartTLS", b"", "no answer within"),
        ("Implicit", b"", "no answer within"),
        ("StartTLS", b"220-s3cret\r\n", "no answer within"),
        ("StartTLS", b"HTTP/1.1 400 s3cret\r\n", "does not speak SMTP"),
    ],
)
async def test_a_server_that_hangs_keeps_no_thread(tls, line, error, nursery, monkeypatch):
    async def drip(stream):
        with pytest.raises(trio.BrokenResourceError):  # noqa: PT012
            while True:
                await stream.send_all(line)
                await trio.sleep(0.02)

    async def serve(stream):
        if line:
            await drip(stream)
        await trio.sleep_forever()

    if "no answer" in error:
        monkeypatch.setattr(mail, "TIMEOUT_S", 0.3)
    (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
    assert error in await refusal(listener.socket.getsockname()[1], tls=tls)
    await until(lambda: not trio.to_thread.current_default_thread_limiter().borrowed_tokens)


async def test_a_refused_recipient_is_retried_alone(authority):
    to = ["ann@barn.invalid", "bo@barn.invalid"]
    with server("StartTLS", authority) as boxes:
        boxes.closed.add(to[1])
        async with agent() as a:
            login = {"username": key("user"), "password": key("password")}
            doc = webhook.email(
                {"certificateAuthority": key("ca")}, port=boxes.port, to=to, **login
            )
            await a.apply(secret(user="barn", password=f"{PASSWORD}\n", ca=authority[1]), doc)
            await a.spoil()
            await until(lambda: len(boxes.logins) > 2 and "bo@barn.invalid with" in str(a.status()))
            boxes.closed.clear()
            await a.delivered("Unsettled")
    assert [got for got, _ in boxes.mails] == [to[:1], to[1:]]


async def test_a_check_logs_in_and_names_the_recipients_but_sends_no_mail(authority):
    with server("StartTLS", authority) as boxes:
        spec = structure_lenient(webhook.email(port=boxes.port)).spec
        login = partial(Receiver, authority=authority[1], username="barn")
        await sending.check(spec, login(password=PASSWORD))
        with pytest.raises(NotDelivered, match="refused the login"):
            await sending.check(spec, login(password="wrong"))
        boxes.closed.add("ann@barn.invalid")
        with pytest.raises(NotDelivered, match="refused the recipient"):
            await sending.check(spec, login(password=PASSWORD))
    assert boxes.mails == []
