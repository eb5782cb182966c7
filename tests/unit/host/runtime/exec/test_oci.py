"""Commands that are refused before the runtime is started."""

import pytest

from edgek.errors import BadRequest, TooLarge
from edgek.host.runtime.exec.oci import ARGUMENT_BYTES_MAX, exec_request, shell_failure


@pytest.mark.parametrize(
    ("argv", "error", "message"),
    [
        ([], BadRequest, "no command"),
        ([""], BadRequest, "no command"),
        (["a", "b\0"], BadRequest, "NUL"),
        (["\udcff"], BadRequest, "UTF-8"),
        (["x" * ARGUMENT_BYTES_MAX], TooLarge, "the limit is"),
    ],
)
def test_a_bad_command_is_refused(argv, error, message):
    with pytest.raises(error, match=message):
        exec_request(1, argv, tty=False)


def test_a_failure_of_the_runtime_is_not_blamed_on_the_command():
    assert shell_failure("chdir to `/gone`: No such file or directory") is None
    assert shell_failure("write to `cgroup.procs`: Permission denied") is None


def test_a_directory_is_not_executable_in_the_words_of_newer_crun():
    message = "the path `/etc` is not a regular file: Operation not permitted"
    assert shell_failure(message) == (126, "Permission denied")
