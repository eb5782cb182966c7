"""Sends one message by SMTP. Its errors quote no credentials, and nothing that the server wrote.

trio opens the connection, and smtplib speaks on it in a thread. Shutting the socket down ends that
thread, so a server that answers slowly cannot keep it beyond the deadline.

If the server refuses one recipient, the others get the message, and it is tried again for that one.
"""

from __future__ import annotations

import os
import smtplib
import socket
import ssl
from contextlib import ExitStack, closing, suppress
from email.charset import QP, Charset
from email.header import Header
from email.message import Message as Mail
from email.utils import formatdate
from functools import partial
from ipaddress import ip_address

import trio

from edgek.api.kinds.notifier import IMPLICIT, PLAIN, SMTP_PORTS, STARTTLS, EmailReceiver
from edgek.status.notifications.messages import Message, is_plain, text_of
from edgek.status.notifications.receiver import NotDelivered, Receiver
from edgek.util.net import http_client, outbound

TIMEOUT_S = 30.0  # Many servers delay their greeting on purpose.
_NO_PROXY = "; e-mail does not go through http_proxy, so use a server that this host can reach"


def compose(email: EmailReceiver, title: str, message: Message) -> str:
    mail, charset = Mail(), Charset("utf-8")
    charset.body_encoding = QP
    mail["From"], mail["To"] = email.from_, ", ".join(email.to)
    mail["Subject"] = title if is_plain(title) else Header(title, "utf-8").encode()
    mail["Date"] = formatdate(message.at, usegmt=True)
    mail["Message-ID"] = f"<{message.id}@{email.from_.partition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"  # RFC 3834: nobody should answer automatically.
    mail.set_payload(f"{text_of(message)}\n", charset)
    return mail.as_string(maxheaderlen=900)


async def send(
    email: EmailReceiver, receiver: Receiver, tls: ssl.SSLContext, text: str, reached: set[str]
) -> None:
    """Send to the recipients that are not in `reached`, and add them. Raises NotDelivered.

    Without a `text`, it ends after the server has accepted the recipients.
    """
    port = email.port or SMTP_PORTS[email.tls or STARTTLS]
    note = _NO_PROXY if outbound.proxy_for(email.host) else ""
    with trio.move_on_after(TIMEOUT_S):
        try:
            async with await trio.open_tcp_stream(email.host, port) as stream:
                note = ""  # The server can be reached.
                # The thread closes its copy, so it never uses a number that was given out again.
                copy = socket.socket(fileno=os.dup(stream.socket.fileno()))
                speak = partial(_speak, copy, email, receiver, tls, text, reached)
                try:
                    return await trio.to_thread.run_sync(speak, abandon_on_cancel=True)
                finally:
                    with suppress(OSError):
                        stream.socket.shutdown(socket.SHUT_RDWR)
        except (OSError, UnicodeError) as error:  # smtplib's errors are OSErrors too.
            raise NotDelivered(_problem(error) + note) from None
    remedy = note or "; check spec.email.port and spec.email.tls"
    raise NotDelivered(f"no answer within {TIMEOUT_S:g}s{remedy}")


class _Session(smtplib.SMTP):
    def __init__(self, connected: socket.socket, host: str) -> None:
        self._connected = connected
        own = connected.getsockname()[0]  # Looking up this host's name could block.
        super().__init__(host, 1, f"[IPv6:{own}]" if ":" in own else f"[{own}]")

    def _get_socket(self, *_: object) -> socket.socket:
        return self._connected


def _speak(
    connected: socket.socket,
    email: EmailReceiver,
    receiver: Receiver,
    tls: ssl.SSLContext,
    text: str,
    reached: set[str],
) -> None:
    wanted = [to for to in email.to if to not in reached] or email.to
    with ExitStack() as stack:
        stack.enter_context(connected).settimeout(2 * TIMEOUT_S)
        local = ip_address(connected.getpeername()[0]).is_loopback
        if email.tls == PLAIN and receiver.password and not local:
            raise NotDelivered("the password is not sent to another host as plain text")
        if email.tls == IMPLICIT:
            connected = stack.enter_context(tls.wrap_socket(connected, server_hostname=email.host))
        session = stack.enter_context(closing(_Session(connected, email.host)))
        if email.tls not in (IMPLICIT, PLAIN):
            session.ehlo_or_helo_if_needed()
            if not session.has_extn("starttls"):
                raise NotDelivered("the server does not offer STARTTLS; check spec.email.tls")
            session.starttls(context=tls)
        if receiver.password:
            session.login(receiver.username, receiver.password)
        refused = session.sendmail(email.from_, wanted, text) if text else _ask(session, email)
        reached.update(to for to in wanted if to not in refused)
        with suppress(OSError):  # The message is accepted, whatever follows.
            session.putcmd("quit")
        if refused:
            raise smtplib.SMTPRecipientsRefused(refused)


def _ask(session: smtplib.SMTP, email: EmailReceiver) -> dict[str, tuple[int, bytes]]:
    """Return the recipients that the server refuses."""
    session.ehlo_or_helo_if_needed()
    if (answer := session.mail(email.from_))[0] != 250:
        raise smtplib.SMTPSenderRefused(*answer, email.from_)
    return {to: answer for to in email.to if (answer := session.rcpt(to))[0] not in (250, 251)}


def _problem(error: BaseException) -> str:
    match error:
        case smtplib.SMTPRecipientsRefused(recipients=refused):
            to, (code, _) = next(iter(refused.items()))
            return f"the server refused the recipient {to} with SMTP status {code}"
        case smtplib.SMTPAuthenticationError(smtp_code=code):
            return f"the server refused the login with SMTP status {code}; check the password"
        case smtplib.SMTPSenderRefused(smtp_code=code):
            return f"the server refused the sender with SMTP status {code}; it may need a login"
        case smtplib.SMTPResponseException(smtp_code=code) if code > 0:
            return f"the server answered with SMTP status {code}"
        case smtplib.SMTPServerDisconnected() | smtplib.SMTPResponseException():
            return "the server hung up or does not speak SMTP; check spec.email.port and tls"
        case smtplib.SMTPException():
            return "the server offers no login by PLAIN, LOGIN or CRAM-MD5 on this connection"
    return http_client.reason(error)
