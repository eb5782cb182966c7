"""The paths in a project's files that a move would lead astray."""

import pytest

from edgek.client.failure import Failure
from edgek.procedures.move import paths


@pytest.mark.parametrize(
    "line",
    [
        "  - ../my media:/media:ro",
        '  volumes: ["./data:/data", "../my media:/media"]',
        "  - ${MEDIA:-../my media}:/media",
        "    source: ./../my media  # shared",
        "\ufeffMEDIA=../my media\r\n",
    ],
)
def test_a_mount_outside_the_folder_must_keep_its_meaning(line):
    files = {"file": line.encode()}
    paths.require_portable(files, "/apps/a", "/apps/b")
    paths.require_portable(files, "/apps/a", "/ssd/a", "/ssd/my media".__eq__)
    with pytest.raises(Failure, match="write it as /apps/my media,"):
        paths.require_portable(files, "/apps/a", "/ssd/a")


def test_the_first_line_with_such_a_mount_is_named():
    text = b"# - ../old:/old\ncommand: [cat, ../a]\n- DIR=../b\n- ../c:/c"
    with pytest.raises(Failure, match=r"line 4 of compose\.yaml would then mean /ssd/c"):
        paths.require_portable({"compose.yaml": text}, "/apps/a", "/ssd/a")
