"""An image store whose pulls end when the test says so."""

import trio


class SlowImages:
    """Each pulled image has these `paths` as VOLUMEs. With None, each pull fails."""

    def __init__(self, paths):
        self.paths = paths
        self.started = trio.Event()
        self.finish = trio.Event()

    async def open(self):
        return self

    async def volumes(self, _image, *, pull):
        if pull:
            self.started.set()
            await self.finish.wait()
        return self.paths if self.finish.is_set() else None
