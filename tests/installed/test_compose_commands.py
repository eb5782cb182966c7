"""Each sequence in fixtures/docker/commands gives under `edgek compose` what it gave under Docker.

Choose sequences with -k. The chosen ones share a rig, and a few of them run at a time.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.docker.sequence_host import AT_ONCE, SequenceHost
from tests.docker.sequences import SEQUENCES, Result, read_recording
from tests.site import site

pytestmark = pytest.mark.long
Plays = dict[str, Future[list[Result]]]


@pytest.fixture(scope="module")
def plays(request: pytest.FixtureRequest, rigs: None) -> Iterator[Plays]:
    """Start the chosen sequences, and give their future results by name."""
    if reason := site.lacking():
        pytest.skip(reason)
    tests = [item for item in request.session.items if item.path == request.path]
    names = [test.callspec.params["name"] for test in tests]
    edgek = SequenceHost(f"test{os.getpid()}-commands", "edgek")
    pool = ThreadPoolExecutor(AT_ONCE)
    try:
        edgek.up()
        yield {name: pool.submit(edgek.play, SEQUENCES[name]) for name in names}
    finally:
        pool.shutdown(cancel_futures=True)
        edgek.down()


@pytest.mark.parametrize("name", SEQUENCES)
def test_sequence(plays: Plays, name: str) -> None:
    results = plays[name].result()
    for result in results:
        print(f"$ {result.line}\n{result.stderr}{result.stdout}[exit {result.exit}]")
    assert results == SEQUENCES[name].expected_of_edgek(read_recording()[name])
