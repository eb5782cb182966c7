"""What a stand-in for a transfer has to do with its pause."""

from contextlib import suppress

from edgek.storage.copies.interface import NotPaused


async def last_pass(pause, run):
    """Await `run` inside the pause until that was a real one, and return its latest result."""
    while True:
        with suppress(NotPaused):
            async with pause():
                return await run()
