"""Makes probes of an image's HEALTHCHECK, and says when Docker would call a container unhealthy."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from contextlib import suppress

from attrs import evolve

from edgek.api.container import Container, ExecAction, Probe
from edgek.api.meta import StrMap
from edgek.api.podspec.options import HEALTHCHECK, entries
from edgek.errors import RuntimeFailed
from edgek.host.mounts.variables.expansion import literal
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import Image
from edgek.pods.probes.schedule import SPREAD

_NEVER = 1_000_000  # failures of a startup probe before a restart, which Docker never makes
# In the order of `options.CHECK_SETTINGS`: the key in an image, its unit, and Docker's default.
_SETTINGS = (
    ("Interval", 1e9, 30),
    ("Timeout", 1e9, 30),
    ("Retries", 1, 3),
    ("StartPeriod", 1e9, 0),
    ("StartInterval", 1e9, 5),
)


async def with_check(image: Image, runtime: Runtime, warn: Callable[[str], None]) -> Image:
    """Read the check from the image's config, because Podman omits that of an OCI image."""
    chunks: list[bytes] = []

    async def take(chunk: bytes) -> None:
        chunks.append(chunk)

    try:
        if contents := await runtime.contents(image.id):
            await runtime.export_blob(contents, f"sha256:{image.id}", take)
        return evolve(
            image, health=json.dumps(json.loads(b"".join(chunks))["config"]["Healthcheck"])
        )
    except RuntimeFailed as error:
        warn(f"the image's HEALTHCHECK is not used: {error.message}")
    except ValueError, LookupError, TypeError:
        pass  # It has none.
    return image


async def has_check(image: Image, runtime: Runtime) -> bool:
    """Return whether an image has a check that its containers would be probed with."""
    if image.health is None:
        image = await with_check(image, runtime, lambda _: None)
    command, _ = _parsed(image.health or "")
    return bool(command)


def probed(annotations: StrMap, spec: Container, declared: str) -> tuple[Container, float]:
    """Return the container with its probes, and the age from which a failure makes it unhealthy.
    `declared` is the image's check as JSON. A readiness probe of the spec takes its place."""
    stated = next(
        (rest for of, *rest in entries(annotations, HEALTHCHECK) if of == spec.name), None
    )
    if stated is None:
        return spec, math.inf
    command, of_image = _parsed(declared)
    interval, timeout, retries, start_s, early = (
        int(own) or theirs or default
        for own, theirs, (_, _, default) in zip(stated, of_image, _SETTINGS, strict=True)
    )
    if command and spec.readiness_probe is None:
        probe = Probe(
            exec=ExecAction(command=command),
            period_seconds=interval,
            timeout_seconds=timeout,
            failure_threshold=retries,
        )
        faster = evolve(probe, period_seconds=early, failure_threshold=_NEVER)
        first = spec.startup_probe or (faster if start_s and early < interval else None)
        spec = evolve(spec, readiness_probe=probe, startup_probe=first)
    elif own := spec.readiness_probe:
        interval, retries = own.period_seconds or interval, own.failure_threshold or retries
    # Docker counts failed checks only after the start period, or else after one interval.
    return spec, (start_s or interval) + (retries - 1 - SPREAD) * interval


def _parsed(declared: str) -> tuple[tuple[str, ...], list[int]]:
    """Return the command and the settings, which are 0 where the image states none."""
    with suppress(ValueError, TypeError, AttributeError, OverflowError):  # Any image may come.
        check = json.loads(declared)
        form, *words = map(literal, check.get("Test") or ["NONE"])
        commands = {"CMD": words, "CMD-SHELL": ["/bin/sh", "-c", " ".join(words)]}
        numbers = [max(math.ceil(check.get(key, 0) / unit), 0) for key, unit, _ in _SETTINGS]
        return tuple(commands.get(form, ())), numbers
    return (), [0] * len(_SETTINGS)
