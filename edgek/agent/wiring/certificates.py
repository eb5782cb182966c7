"""The controllers of certificates and their issuers."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from edgek.agent.wiring.host import Host
from edgek.api.kinds.issuer import AnyIssuer, ClusterIssuer, Issuer
from edgek.controllers.certificates import controller, for_routes, issuers
from edgek.controllers.certificates.attempts import Attempts
from edgek.controllers.runtime.types import Controller


def of_certificates(host: Host) -> Iterator[Controller]:
    yield controller.controller(Attempts(host.config.node_name, host.perform))


def _of_issuers(cls: type[AnyIssuer], host: Host) -> Iterator[Controller]:
    yield issuers.controller(cls, Attempts(host.config.node_name, host.perform))
    yield for_routes.controller(cls, host.config.node_name)


of_issuers = partial(_of_issuers, Issuer)
of_cluster_issuers = partial(_of_issuers, ClusterIssuer)
