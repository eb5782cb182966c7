"""Reads a number from a JSON document that a Service serves."""

from __future__ import annotations

import math
import re
from typing import Any

import jsonpointer
import orjson

from edgek.api.sensors import HTTPQueue
from edgek.autoscaling.sensors.broker import TIMEOUT_S
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading, SensorError
from edgek.util.net.http_client import Client, HTTPError, authority

_DECIMAL = re.compile(r"-?[0-9]+(\.[0-9]+)?")
_TYPES = {dict: "an object", list: "an array", str: "text", bool: "a boolean", type(None): "null"}


def reader(spec: HTTPQueue, environment: Environment) -> Reader:
    return _HTTPJSON(spec, environment)


class _HTTPJSON:
    def __init__(self, spec: HTTPQueue, environment: Environment) -> None:
        self._spec = spec
        self._environment = environment
        self._client: Client | None = None

    async def read(self) -> Reading:
        spec = self._spec
        address = self._environment.address(spec.service, spec.port or 80)
        if self._client is None or self._client.address != address:
            await self.aclose()
            self._client = Client(*address)
        headers = {"Accept": "application/json"}
        if spec.bearer_token:
            token = self._environment.secret(spec.bearer_token).strip()
            headers["Authorization"] = f"Bearer {token}"
        try:
            answer = await self._client.request(
                "GET", spec.path, headers=headers, timeout_s=TIMEOUT_S
            )
            if answer.status != 200:
                raise ValueError(f"the status is {answer.status}{_advice(answer.status)}")
            return Reading(number(answer.body, spec.field))
        except (HTTPError, ValueError) as error:
            path = spec.path.partition("?")[0]  # A query may hold a key.
            where = f"{path} at Service {spec.service} ({authority(*address)})"
            raise SensorError(f"{where}: {error}").with_facts(service=spec.service) from None

    async def aclose(self) -> None:
        if self._client:
            await self._client.aclose()


def number(body: bytes, pointer: str) -> float:
    """Return the number at a JSON Pointer. Raises ValueError, which never quotes a value."""
    try:
        document = orjson.loads(body.decode("utf-8-sig", "replace"))
    except orjson.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise ValueError(f"the answer is not JSON in UTF-8 ({place}); check the path") from None
    try:
        value: Any = jsonpointer.resolve_pointer(document, pointer)
    except jsonpointer.JsonPointerException:  # Its message quotes the document.
        raise ValueError(f"the answer has no field {pointer!r}") from None
    if isinstance(value, jsonpointer.EndOfList):
        raise ValueError(f"the answer has no field {pointer!r}: `-` is past the end of an array")
    if isinstance(value, str) and _DECIMAL.fullmatch(value):  # 64-bit numbers are often quoted.
        value = float(value)
    if type(value) in _TYPES:
        raise ValueError(f"field {pointer!r} is {_TYPES[type(value)]}, not a number")
    if not 0 <= value < math.inf:
        raise ValueError(f"field {pointer!r} is {value:g}, which cannot be the depth of a queue")
    return float(value)


def _advice(status: int) -> str:
    if status in (401, 403):
        return "; check bearerToken"
    if 300 <= status < 400:
        return "; redirects are not followed, so give the final path"
    return "; check the path" if status == 404 else ""
