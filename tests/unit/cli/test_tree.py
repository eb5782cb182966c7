"""`-R` reads the manifests of a tree, and leaves out what else a repository holds."""

import pytest

from edgek.cli.root import run
from tests.support.objects.files import config_map, rendered, write


def test_only_manifests_are_read_and_the_rest_is_named(tmp_path, capsys):
    write(tmp_path, {
        "top.yaml": config_map("top"), "b/deep/er/x.YML": config_map("deep"),
        "a/x.yaml": config_map("a"), "a/values.yaml": "image: {kind: x}\nport: 1\nport: 2\n",
        "a/play.yml": "- hosts: all\n", "a/app.py": "raise SystemExit(3)",
        ".github/x.yaml": config_map("hidden"), ".sops.yaml": "kind: x",
        "chart/Chart.yaml": "apiVersion: v2", "chart/templates/x.yaml": "{{ if .x }}",
    })  # fmt: skip
    (tmp_path / "a/loop").symlink_to(tmp_path)
    names, err = rendered(capsys, "-f", tmp_path, "-R")
    assert names == ["/top", "/a", "/deep"]
    ignored = {line.split()[1].removeprefix(f"{tmp_path}/") for line in err.splitlines()}
    assert ignored == {"a/values.yaml", "a/play.yml", "a/loop", "chart"}


def test_without_the_option_subfolders_are_not_read(tmp_path, capsys):
    write(tmp_path, {"a/x.yaml": config_map("a"), "a/b/x.yaml": config_map("b")})
    assert rendered(capsys, tmp_path / "a")[0] == ["/a"]
    assert run(["validate", str(tmp_path)]) == 1
    assert "-R also reads subfolders" in capsys.readouterr().err


def test_an_overlay_that_is_named_is_read_as_without_the_option(tmp_path, capsys):
    overlay = "base: ../base\nnamespace: shop"
    write(tmp_path, {"base/x.yaml": config_map("x"), "prod/overlay.yaml": overlay})
    assert rendered(capsys, "-R", "-k", tmp_path / "prod")[0] == ["shop/x"]


@pytest.mark.parametrize(
    ("files", "error"),
    [
        ({"a/x.yaml": "a: [\n"}, "a/x.yaml:2"),
        ({"a/x.yaml": "apiVersion: v1\nknid: Pod\n"}, "expected the name of a kind"),
        ({"a/x.yaml": "a: 1\n---\n" + config_map("x")}, "expected the name of a kind"),
        ({"a/overlay.yaml": "base: app.py"}, "name the overlays that you want"),
    ],
)
def test_what_may_be_a_manifest_is_never_skipped(files, error, tmp_path, capsys):
    write(tmp_path / "site", {"good.yaml": config_map("good"), **files})
    assert run(["validate", "-R", str(tmp_path / "site")]) == 1
    assert error in capsys.readouterr().err
