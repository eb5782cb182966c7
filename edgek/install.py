"""Another name of `edgek.host.install`, which hosts have stored in the units and udev rules of
grants."""

import edgek.host.install

__path__ = edgek.host.install.__path__
