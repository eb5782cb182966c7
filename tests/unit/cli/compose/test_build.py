"""What `edgek compose build` does with `tags` and `platforms`."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from edgek.cli.compose.images import build
from edgek.cli.host import image
from edgek.client.failure import Failure


@pytest.fixture
def built(monkeypatch):
    """Return a function that builds with these keys, and gives the builder's tags and imports."""
    builder, push = Mock(return_value=Mock(returncode=0)), Mock()
    monkeypatch.setattr(build.subprocess, "run", builder)
    monkeypatch.setattr(build, "_builder", lambda: "docker")
    monkeypatch.setattr(build.build_proxy, "find", lambda *_: Mock(flags=(), variables={}))
    monkeypatch.setattr(build.progress, "report", Mock())
    monkeypatch.setattr(image, "push_from", push)

    def run(**keys):
        project = SimpleNamespace(
            doc={"services": {"web": {"image": "example.org/web:1"}}},
            builds={"web": {"context": "https://example.org/web.git", **keys}},
        )
        build.build_services(Mock(dry_run=False), project, ["web"], build.Settings())
        tags = [word[6:] for word in builder.call_args.args[0] if word.startswith("--tag=")]
        return tags, [call.args[1] for call in push.call_args_list]

    return run


def test_each_tag_is_built_and_imported(built, capsys):
    names = ["example.org/web:1", "docker.io/me/web:latest"]
    assert built(tags=["me/web"]) == (names, names)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("tags", ["me/web", [1], [""]])
def test_tags_must_be_a_list_of_names(built, tags):
    with pytest.raises(Failure, match="`tags` is not a list"):
        built(tags=tags)


def test_platforms_draw_a_warning(built, capsys):
    assert built(platforms=["linux/arm64"])[1] == ["example.org/web:1"]
    assert "build web: `platforms` has no effect" in capsys.readouterr().err
