"""The dashboard's files stay small, and each library comes with its licence."""

import gzip

from tests.support.paths import ROOT

STATIC = ROOT / "edgek/server/dashboard/static"
PART_OF = {"hooks": "preact"}


def test_all_files_together_are_at_most_200_kb_compressed():
    files = [file for file in STATIC.rglob("*") if file.is_file()]
    assert STATIC / "index.html" in files
    assert sum(len(gzip.compress(file.read_bytes())) for file in files) <= 200_000


def test_every_library_has_its_licence():
    names = {file.name.split(".")[0] for file in (STATIC / "vendor").iterdir()}
    assert names
    for name in names:
        text = (STATIC / "vendor" / f"{PART_OF.get(name, name)}.LICENSE.txt").read_text()
        assert "Permission is hereby granted" in text or "Apache License" in text, name
