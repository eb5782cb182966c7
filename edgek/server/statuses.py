"""Builds Kubernetes `Status` documents and Warning headers.

Source: Kubernetes API conventions, "Response Status Kind".
"""

from __future__ import annotations

import json
from typing import Any

import orjson

from edgek.api.registry import Kind
from edgek.errors import EdgekError, FieldError, Invalid
from edgek.server.http.messages import Headers, Reply

CAUSES_MAX = 100  # field errors in one Status; the message says how many there are
WARNINGS_MAX = 50  # Python's http.client refuses a response with more than 100 headers.
RETRY_AFTER_S = 1

_REASONS = {
    400: "BadRequest",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    406: "NotAcceptable",
    408: "Timeout",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    429: "TooManyRequests",
    431: "RequestHeaderFieldsTooLarge",
    401: "Unauthorized",
    500: "InternalError",
    501: "NotImplemented",
    503: "ServiceUnavailable",
}


def resource(kind: Kind) -> str:
    """A resource's name in messages, such as "deployments.apps" or "pods"."""
    return f"{kind.plural}.{kind.group}" if kind.group else kind.plural


def qualified_kind(kind: Kind) -> str:
    """A kind's name in messages, such as "Deployment.apps" or "Pod"."""
    return f"{kind.name}.{kind.group}" if kind.group else kind.name


def failure(
    code: int,
    message: str,
    *,
    reason: str = "",
    details: dict[str, Any] | None = None,
) -> dict[str, Any]:
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
        "reason": reason or _REASONS.get(code, "Unknown"),
        **({"details": details} if details else {}),
        "code": code,
    }


def success(kind: Kind | None = None, name: str = "", uid: str = "") -> dict[str, Any]:
    details = {"name": name, "group": kind.group, "kind": kind.plural, "uid": uid} if kind else {}
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        **({"details": {k: v for k, v in details.items() if v}} if details else {}),
    }


def of_error(error: EdgekError, kind: Kind | None = None, name: str = "") -> dict[str, Any]:
    """The Status of an error raised while serving `kind` `name`."""
    details: dict[str, Any] = {}
    if kind is not None:
        details |= {"name": name, "group": kind.group, "kind": kind.plural}
        details = {k: v for k, v in details.items() if v}
    message = error.message
    if isinstance(error, Invalid) and kind is not None:
        details["kind"] = kind.name  # as Kubernetes, which names the resource everywhere else
    if isinstance(error, Invalid) and error.errors:
        details["causes"] = [_cause(e) for e in error.errors[:CAUSES_MAX]]
        message = _invalid_message(error, kind, name)
    if error.hint:
        message += f" (hint: {error.hint})"
        details["hint"] = error.hint
    if error.facts:
        details["facts"] = error.facts
    if error.retryable and error.status in (429, 503):
        details["retryAfterSeconds"] = RETRY_AFTER_S
    return failure(error.status, message, reason=error.reason, details=details)


def reply(document: dict[str, Any]) -> Reply:
    """A Status as a response. Kubernetes clients retry silently if it has Retry-After."""
    code = int(document.get("code", 200))
    again = code == 503 or "retryAfterSeconds" in document.get("details", {})
    headers: Headers = (("retry-after", str(RETRY_AFTER_S)),) if again else ()
    body = orjson.dumps(document, option=orjson.OPT_APPEND_NEWLINE)  # as Kubernetes ends it
    return Reply(code, body, headers=headers)


def warning_headers(warnings: tuple[str, ...]) -> Headers:
    """Admission's warnings as the Warning headers that kubectl and the CLI print."""
    if len(warnings) > WARNINGS_MAX:
        warnings = (*warnings[:WARNINGS_MAX], f"and {len(warnings) - WARNINGS_MAX} more warnings")
    return tuple(("warning", f"299 - {json.dumps(text)}") for text in warnings)


def _cause(error: FieldError) -> dict[str, str]:
    message = f"{error.message} ({error.hint})" if error.hint else error.message
    cause = {"reason": error.reason, "message": message, "field": error.path}
    if error.other_path:
        cause["otherField"] = error.other_path
    return cause


def _invalid_message(error: Invalid, kind: Kind | None, name: str) -> str:
    causes = map(_cause, error.errors[:CAUSES_MAX])
    lines = [": ".join(filter(None, (c["field"], c["message"]))) for c in causes]
    more = len(error.errors) - CAUSES_MAX
    if more > 0:
        lines.append(f"and {more} more")
    text = lines[0] if len(lines) == 1 else "[" + ", ".join(lines) + "]"
    if kind is None:
        head = error.message.partition(f": {error.errors[0]}")[0]  # It may quote the first error.
        return f"{head}: {text}" if head else text
    return f'{qualified_kind(kind)} "{name}" is invalid: {text}'
