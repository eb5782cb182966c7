"""The reader of a command line, for tests that read manifests without a command."""

from edgek.cli.console import Terminal
from edgek.procedures.manifests.read_options import ReadOptions
from edgek.procedures.manifests.reader import Reader


def reader_of(*files: object, sets: tuple[str, ...] = ()) -> Reader:
    return Reader(ReadOptions("apply", tuple(map(str, files)), sets=sets), Terminal())
