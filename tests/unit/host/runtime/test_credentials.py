"""podman.credentials: Docker's configuration in Secrets, and which of it an image matches."""

import base64
import json

import pytest

from edgek.api.core import Secret
from edgek.api.meta import ObjectMeta
from edgek.host.runtime.credentials import CONFIG, CONFIG_JSON, Credentials, credentials_for


def encode(text):
    return base64.b64encode(text.encode()).decode()


def secret(auths, type_=CONFIG_JSON):
    document, key = {"auths": auths}, ".dockerconfigjson"
    if type_ == CONFIG:
        document, key = auths, ".dockercfg"
    meta = ObjectMeta(name="s", namespace="d")
    return Secret(metadata=meta, type=type_, data={key: encode(json.dumps(document))})


def who(image, *places):
    """The user names of those entries that match; each entry is called as its place."""
    auths = {place: {"username": place, "password": "p"} for place in places}
    return [found.username for found in credentials_for(image, [secret(auths)])]


@pytest.mark.parametrize(
    ("image", "place", "matches"),
    [
        # from k8s.io/kubernetes/pkg/credentialprovider/keyring_test.go
        ("registry.lan/app:1", "registry.lan", True),
        ("registry.lan/app:1", "https://registry.lan/v1/", True),
        ("registry.lan/app:1", "registry.lan/v2/", True),
        ("registry.lan/team/app:1", "registry.lan/team", True),
        ("registry.lan/other/app:1", "registry.lan/team", False),
        ("registry.lan:5000/app", "registry.lan:5000", True),
        ("registry.lan:5000/app", "registry.lan", False),
        ("a.registry.lan/app", "*.registry.lan", True),
        ("a.b.registry.lan/app", "*.registry.lan", False),
        ("prefix-a.lan/app", "prefix*.lan", True),
        ("nginx", "https://index.docker.io/v1/", True),
        ("team/app@sha256:0123", "index.docker.io", True),
        ("docker.io/library/nginx", "docker.io", True),
        ("nginx", "registry.lan", False),
    ],
)
def test_which_registry_an_entry_is_for(image, place, matches):
    assert who(image, place) == ([place] if matches else [])


def test_the_most_specific_comes_first():
    places = ("registry.lan", "registry.lan/team", "registry.lan/team/app", "elsewhere.lan")
    assert who("registry.lan/team/app:2", *places) == [*reversed(places[:3])]


def test_the_older_form_and_a_plain_name_and_password():
    old = secret({"registry.lan": {"username": "u", "password": "p"}}, CONFIG)
    assert credentials_for("registry.lan/x", [old]) == (Credentials("u", "p"),)


def test_what_is_no_configuration_is_left_out():
    broken = Secret(
        metadata=ObjectMeta(name="b"), type=CONFIG_JSON, data={".dockerconfigjson": "!"}
    )
    other = Secret(metadata=ObjectMeta(name="o"), type="Opaque", data={"a": "Yg=="})
    assert credentials_for("registry.lan/x", [broken, other, secret({"registry.lan": 7})]) == ()


def test_name_and_password_in_one_word():
    found = credentials_for("registry.lan/x", [secret({"registry.lan": {"auth": encode("u:p:q")}})])
    assert found == (Credentials("u", "p:q"),)


def test_the_header_and_nothing_else_says_the_password():
    found = Credentials("user", "hunter2")
    assert "hunter2" not in repr(found)
    assert "hunter2" not in f"{found}"
    said = json.loads(base64.urlsafe_b64decode(found.header()))
    assert said == {"username": "user", "password": "hunter2"}
    token = Credentials("", "", "t0ken")
    assert "t0ken" not in repr(token)
    assert json.loads(base64.urlsafe_b64decode(token.header())) == {"identitytoken": "t0ken"}
