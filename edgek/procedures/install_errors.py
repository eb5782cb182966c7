"""Turns the errors of root's work on this host into failures of the command."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from edgek.client.failure import Failure
from edgek.host.install.system import InstallError


@contextmanager
def as_failure() -> Iterator[None]:
    try:
        yield
    except InstallError as error:
        raise Failure(str(error)) from error
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failure(str(error), "Correct this and run the command again.") from error
