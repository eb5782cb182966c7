"""`edgek join` waits for the socket of the restarted agent."""

import subprocess
import sys

from edgek.cli.cluster.join import watching_folder_of


def test_a_socket_renamed_into_place_before_the_wait_is_not_missed(tmp_path):
    draft, socket = tmp_path / ".draft", tmp_path / "edgek.sock"
    draft.touch()
    with watching_folder_of(str(socket)) as wait:
        assert wait(0.01) == []
        draft.rename(socket)
        assert [event.name for event in wait(60)] == ["edgek.sock"]


def test_without_the_folder_the_wait_is_a_sleep(tmp_path):
    with watching_folder_of(str(tmp_path / "gone" / "edgek.sock")) as wait:
        assert wait(0.01) is None


def test_inotify_does_not_import_trio_or_attrs():
    code = "import sys, edgek.cli.cluster.join; sys.exit(bool({'trio', 'attr'} & set(sys.modules)))"
    subprocess.run([sys.executable, "-c", code], check=True)
