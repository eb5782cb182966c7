"""What Certificates ask the proxy to serve. Pure.

Those are the answers to HTTP-01 challenges, and the certificates of `tls` entries that name no
Secret. An answer needs no state, so every host gives it at all times.
"""

from __future__ import annotations

from edgek.api.kinds.certificate import Certificate, implied_secret
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.issuer import ACMESolver, AnyIssuer, SolverSelector
from edgek.api.meta import get_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import model
from edgek.network.routes.certificates import pem_of

ISSUING = "Issuing"  # the condition of a Certificate while a new one is due


def translate(snapshot: Snapshot) -> model.Routes:
    """A name has one answer. If two accounts want it, the one that is ordering gets it."""
    answers: dict[str, model.Challenge] = {}
    served = []
    for certificate in sorted(snapshot.list(Certificate), key=_is_at_rest):
        issuer, namespace = snapshot.find(certificate.issuer_key()), certificate.key.namespace
        if isinstance(issuer, AnyIssuer) and (account := issuer.status.acme):
            for name, solver in solvers(certificate, issuer).items():
                if solver and solver.http01 and account.thumbprint:
                    answers.setdefault(name, model.Challenge(name, account.thumbprint))
        for ref in certificate.metadata.owner_references:
            ingress = snapshot.get(Ingress, namespace, ref.name)
            if ingress and certificate.spec.secret_name == implied_secret(ingress):
                named = (h for tls in ingress.spec.tls if not tls.secret_name for h in tls.hosts)
                hosts = tuple(host for host in named if host in certificate.spec.dns_names)
                if hosts and (pem := pem_of(namespace, certificate.spec.secret_name, snapshot)[0]):
                    served.append(model.Certificate(pem, hosts))
    return model.Routes((), tuple(served), tuple(answers[name] for name in sorted(answers)))


def solvers(certificate: Certificate, issuer: AnyIssuer) -> dict[str, ACMESolver | None]:
    """Choose for each name as cert-manager does: by name, longest zone, most labels, order."""
    spec, labels = certificate.spec, certificate.metadata.labels
    found: dict[str, ACMESolver | None] = {}
    names = (spec.common_name, *spec.dns_names, *spec.ip_addresses)
    for name in map(str.lower, filter(None, names)):
        ranked = []
        for solver in issuer.spec.acme.solvers if issuer.spec.acme else ():
            only = solver.selector or SolverSelector()
            zones = [len(zone) for zone in only.dns_zones if f".{name}".endswith(f".{zone}")]
            named = name in only.dns_names or zones or not (only.dns_names or only.dns_zones)
            able = name not in spec.ip_addresses if solver.dns01 else not name.startswith("*")
            if named and able and only.match_labels.items() <= labels.items():
                rank = name in only.dns_names, max(zones, default=0), len(only.match_labels)
                ranked.append((rank, solver))
        found[name] = max(ranked, key=lambda each: each[0])[1] if ranked else None
    return found


def _is_at_rest(certificate: Certificate) -> bool:
    issuing = get_condition(certificate.status.conditions, ISSUING)
    return issuing is None or issuing.status != "True" or issuing.reason == "Waiting"
