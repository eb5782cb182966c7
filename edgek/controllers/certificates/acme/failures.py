"""Turns what the libraries raise into messages for the operator."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from urllib.parse import quote, quote_plus, urlsplit

import requests

from edgek.controllers.certificates.acme.model import AcmeFailed

LENGTH_MAX = 1000


class Expired(BaseException):
    """The deadline has passed. It is no Exception, so that no library swallows it."""


@contextmanager
def step(what: str, hint: str = "") -> Iterator[None]:
    try:
        yield
    except AcmeFailed as error:
        error.message, error.hint = f"{what}: {error.message}", error.hint or hint
        raise
    except Expired:
        raise AcmeFailed(f"{what}: no result in time", hint) from None
    except Exception as error:  # Providers and malformed answers raise errors of every type.
        raise AcmeFailed(f"{what}: {_cause(error)}", hint) from None


def _cause(error: BaseException) -> str:
    if isinstance(error, requests.HTTPError) and error.response is not None:
        return f"HTTP {error.response.status_code}: {error.response.text}"
    if isinstance(error, requests.RequestException) and error.request is not None:
        host = urlsplit(str(error.request.url)).hostname  # The rest can hold credentials.
        while error.__context__ is not None:
            error = error.__context__
        return f"{host}: {error}"
    return repr(error) if isinstance(error, LookupError) or not str(error) else str(error)


def one_line(text: str, secrets: Iterable[str]) -> str:
    """Returns another's text without secrets and control characters, and of bounded length."""
    for secret in sorted(filter(None, map(str.strip, secrets)), key=len, reverse=True):
        for form in (secret, quote(secret), quote_plus(secret), repr(secret)[1:-1]):
            text = text.replace(form, "***")
    text = "".join(each if each.isprintable() else " " for each in text[: 10 * LENGTH_MAX])
    return re.sub(" +", " ", text).strip()[:LENGTH_MAX]
