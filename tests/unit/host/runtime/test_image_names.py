"""What names of images, and the words of a failed pull, mean."""

from __future__ import annotations

import pytest

from edgek.host.runtime.image_names import meanings, with_digest
from edgek.host.runtime.pull_advice import is_refusal


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("nginx", ("docker.io/library/nginx:latest", "localhost/nginx:latest")),
        ("me/app:1.2", ("docker.io/me/app:1.2", "localhost/me/app:1.2")),
        ("index.docker.io/nginx:1", ("docker.io/library/nginx:1",)),
        ("host:5000/app", ("host:5000/app:latest",)),
        ("localhost/app@sha256:ab", ("localhost/app@sha256:ab",)),
    ],
)
def test_meanings(name, meant):
    assert meanings(name) == meant


@pytest.mark.parametrize(
    ("name", "digests", "shown"),
    [
        ("b.io/x:1", ["a.io/x@sha256:1", "b.io/x@sha256:2"], "b.io/x@sha256:2"),
        ("x:1", ["a.io/x@sha256:1", "localhost/x@sha256:1"], "localhost/x@sha256:1"),
        ("x:1", ["@sha256:1"], "docker.io/library/x@sha256:1"),
        ("h:5/x:1@sha256:2", ["h:5/x@sha256:1"], "h:5/x@sha256:2"),
    ],
)
def test_with_digest(name, digests, shown):
    assert with_digest(name, digests) == shown


@pytest.mark.parametrize(
    ("words", "refused"),
    [
        ("reading manifest 1 in r.io/denied: unauthorized: authentication required", True),
        ("requested access to the resource is denied", True),
        ("Requesting bearer token: invalid status code from registry 403 (Forbidden)", True),
        ("unable to retrieve auth token: invalid username/password", True),
        ("reading manifest 1 in r.io/denied: manifest unknown", True),
        ("docker://r.io/denied:1: dial tcp: connect: permission denied", False),
        ("docker://r.io/denied:1: dial tcp 192.0.2.1:401: connect: connection refused", False),
        ("received unexpected HTTP status: 503 Service Unavailable", False),
        ("toomanyrequests: You have reached your pull rate limit", False),
    ],
)
def test_a_refusal_is_told_from_a_registry_that_is_away(words, refused):
    assert is_refusal("r.io/denied:1", words) is refused
