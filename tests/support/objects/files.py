"""Writes trees of manifests and archives, and renders them as the command does."""

from __future__ import annotations

import io
import tarfile

import yaml

from edgek.cli.root import run


def tar(*members):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as made:
        for name, kind, link in members:
            info = tarfile.TarInfo(name)
            info.type, info.linkname = kind, link
            made.addfile(info)
    return out.getvalue()


def config_map(name):
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n"


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def rendered(capsys, *words):
    assert run(["render", *map(str, words)]) == 0
    out, err = capsys.readouterr()
    metas = [doc["metadata"] for doc in yaml.safe_load_all(out)]
    return [f"{meta.get('namespace', '')}/{meta['name']}" for meta in metas], err
