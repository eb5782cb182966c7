"""Another name of `edgek.host.runtime`, which hosts have stored in Podman's unit and
`edgek-zygote`."""

import edgek.host.runtime

__path__ = edgek.host.runtime.__path__
