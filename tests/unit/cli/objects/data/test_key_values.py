"""Values for ConfigMaps and Secrets arrive as they were given, or not at all."""

import os

import pytest

from edgek.cli.objects.data.key_values import gather
from edgek.client.failure import Failure


def lines(tmp_path, data):
    file = tmp_path / "env"
    file.write_bytes(data)
    return gather((), (), (str(file),))


def test_only_a_line_feed_ends_a_line(tmp_path):
    value = "a\u2028b\x0cc\x85"
    data = f"\ufeff# no\r\n\r\n  A={value}\r\nB=x=y".encode()
    assert lines(tmp_path, data) == {"A": value.encode(), "B": b"x=y"}


def test_a_password_in_another_encoding_is_refused_not_changed(tmp_path):
    with pytest.raises(Failure, match="not UTF-8"):
        lines(tmp_path, b"PASSWORD=caf\xe9")


def test_a_literal_may_be_any_bytes():
    assert gather((os.fsdecode(b"a=\xff"),), (), ()) == {"a": b"\xff"}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_an_env_file_in_utf_16_needs_its_mark(tmp_path, encoding):
    text = "PASSWORD=sesame\r\n"
    assert lines(tmp_path, f"\ufeff{text}".encode(encoding)) == {"PASSWORD": b"sesame"}
    with pytest.raises(Failure, match=r"env: line 1 has zero bytes.*without a byte order mark"):
        lines(tmp_path, text.encode(encoding))
