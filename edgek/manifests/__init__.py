"""Every kind and nested class, for applications that are written in Python. This is public API.

The classes are derived from those of `edgek.api` when this package is imported.

It may import `api`, `util` and `errors`.
"""

from edgek.manifests._helpers import make_claim as make_claim
from edgek.manifests._helpers import make_deployment as make_deployment
from edgek.manifests._helpers import make_ingress as make_ingress
from edgek.manifests._helpers import make_login as make_login
from edgek.manifests._helpers import make_service as make_service
from edgek.manifests._kinds import *  # noqa: F403

__all__ = sorted(name for name in globals() if not name.startswith("_"))
