"""Makes one attempt. Its errors quote nothing of a URL, and nothing that the receiver wrote.

A new or changed receiver is checked without a message, by OPTIONS or by SMTP up to the recipients.
That cannot find a wrong ntfy topic, nor every wrong token. A message that arrives overrules a
failed check.

A receiver's `Retry-After` is obeyed only if it is a number of seconds.
"""

from __future__ import annotations

import re
import ssl

import trio

from edgek.api.kinds.notifier import NotifierSpec
from edgek.status.notifications.decision import TIMEOUT_S
from edgek.status.notifications.messages import Message, Post, render, title_of
from edgek.status.notifications.receiver import NotDelivered, Receiver
from edgek.util.net import http_client

_ADVICE = {
    **dict.fromkeys((301, 302, 303, 307, 308), "redirects are not followed, so use the final URL"),
    **dict.fromkeys((401, 403), "check the URL and the token"),
    **dict.fromkeys((404, 410), "check the URL"),
}
# No answer, or one that is not about the method. Gateways answer an unknown method with 403.
_WRONG = {0, 502, 503, 504, *_ADVICE} - {403}


async def send(spec: NotifierSpec, receiver: Receiver, message: Message, reached: set[str]) -> None:
    """Return once the receiver has accepted the message. Raises NotDelivered.

    `reached` collects the mailboxes that have it, so that a retry leaves them out.
    """
    if spec.email:
        from edgek.status.notifications import mail  # Most clusters never need smtplib and email.

        text = mail.compose(spec.email, title_of(spec, message), message)
        await mail.send(spec.email, receiver, await _trusting(receiver), text, reached)
    else:
        await _request("POST", receiver, render(spec, message))


async def check(spec: NotifierSpec, receiver: Receiver) -> None:
    """Try the receiver without sending a message. Raises NotDelivered."""
    if spec.email:
        from edgek.status.notifications import mail

        return await mail.send(spec.email, receiver, await _trusting(receiver), "", set())
    try:  # Some receivers act on GET and HEAD, and ntfy publishes an empty POST.
        await _request("OPTIONS", receiver, Post({}, b""))
    except NotDelivered as error:
        if error.answer in _WRONG:
            raise


async def beat(receiver: Receiver) -> None:
    """Call the heartbeat's URL. Raises NotDelivered."""
    await _request("GET", receiver, Post({}, b""))


async def _request(method: str, receiver: Receiver, post: Post) -> None:
    token = {"Authorization": f"Bearer {receiver.token}"} if receiver.token else {}
    try:
        response = await http_client.fetch(
            method,
            receiver.url,
            timeout_s=TIMEOUT_S,
            headers={**post.headers, **token},
            body=post.body,
            tls=await _trusting(receiver) if receiver.authority else None,
        )
    except http_client.HTTPError as error:
        # Python names the host when a certificate is for another one.
        raise NotDelivered(re.sub(r"for '.*'\.?", "for the URL's host", error.message)) from None
    if not 200 <= response.status < 300:
        advice = f"; {_ADVICE[response.status]}" if response.status in _ADVICE else ""
        refusal = NotDelivered(f"the receiver answered with HTTP status {response.status}{advice}")
        refusal.answer = response.status
        if re.fullmatch(r"[0-9]{1,9}", pause := response.headers.get("retry-after", "")):
            refusal.retry_after_s = float(pause)
        raise refusal


async def _trusting(receiver: Receiver) -> ssl.SSLContext:
    try:
        return await trio.to_thread.run_sync(http_client.verified_tls, receiver.authority)
    except ssl.SSLError:
        raise NotDelivered("certificateAuthority holds no valid certificate") from None
