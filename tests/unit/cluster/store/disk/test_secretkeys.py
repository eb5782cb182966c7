"""Where the keys come from that Secrets are sealed with."""

from __future__ import annotations

import base64
import stat

import pytest

from edgek.cluster.store.disk import secretkeys
from edgek.cluster.store.disk.secretkeys import CREDENTIAL, FILE, KEYS_MAX, ensure, parse
from edgek.errors import Invalid

A, B, C = (bytes([n]) * 32 for n in (1, 2, 3))


def text(*keys: bytes) -> bytes:
    return b"# comment\n\n" + b"".join(base64.b64encode(key) + b"\n" for key in keys)


def test_a_key_is_made_once_and_is_private(tmp_path):
    (made,) = ensure(tmp_path, {})
    assert len(made) == secretkeys.KEY_BYTES
    assert ensure(tmp_path, {}) == (made,)
    assert stat.S_IMODE((tmp_path / FILE).stat().st_mode) == 0o600


def test_a_credential_seals_and_the_file_still_opens(tmp_path):
    state, given = tmp_path / "state", tmp_path / "credentials"
    state.mkdir()
    given.mkdir()
    environment = {"CREDENTIALS_DIRECTORY": str(given)}
    (made,) = ensure(state, environment)  # systemd gave others, not this one
    (given / CREDENTIAL).write_bytes(text(A))
    assert ensure(state, environment) == (A, made)
    (state / FILE).unlink()
    assert ensure(state, environment) == (A,)
    assert not (state / FILE).exists()


def test_the_first_of_several_seals(tmp_path):
    (tmp_path / FILE).write_bytes(text(B, A))
    assert ensure(tmp_path, {}) == (B, A)


@pytest.mark.parametrize(
    "data", [b"", b"# comment\n", b"hunter2\n", text(A[:31]), text(A) + b"hunter2", text(*[A] * 17)]
)
def test_an_invalid_key_is_refused_without_being_quoted(data):
    with pytest.raises(Invalid, match=f"1 to {KEYS_MAX} keys") as caught:
        parse(data)
    assert "hunter2" not in str(caught.value)
    assert "restore it from a backup" in caught.value.hint
