"""Finds the Secrets that are for cluster administrators alone, and the objects that name a Secret.

A credential is a Secret that is named by an object which only an administrator may write.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.codec import unstructure
from edgek.api.core import Secret
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.gitsource import SECRETS_NAMESPACE, GitSource
from edgek.api.kinds.issuer import CLUSTER_NAMESPACE, ClusterIssuer, Issuer
from edgek.api.kinds.notifier import Notifier
from edgek.api.meta import Object, ObjectKey
from edgek.api.relations import config_references
from edgek.api.stored import project_record, saved_config
from edgek.cluster.cache.snapshot import Snapshot

# Cluster-wide kinds find their Secrets here, which may be written before those objects and outlive
# them. A ClusterRoleBinding therefore gives no Secret of these namespaces.
NAMESPACES = (SECRETS_NAMESPACE, CLUSTER_NAMESPACE)


def users(namespace: str, snapshot: Snapshot) -> dict[str, ObjectKey]:
    """Return the names of the namespace's credentials, each with an object that uses it."""
    named: list[Notifier | Issuer | ClusterIssuer] = [*snapshot.list(Notifier, namespace)]
    named += (issuer for issuer in snapshot.list(Issuer, namespace) if issuer.spec.acme)
    named += snapshot.list(ClusterIssuer) if namespace == CLUSTER_NAMESPACE else ()
    found = {ref.name: obj.key for obj in named for ref in obj.spec.secrets().values()}
    if namespace == SECRETS_NAMESPACE:
        found |= {each.spec.secret().name: each.key for each in snapshot.list(BackupSchedule)}
        found |= {key.name: it.key for it in snapshot.list(GitSource) for key in it.spec.secrets()}
    return found


def reason(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return why this Secret is a credential, or "". A copy for a rollback counts as its source."""
    if project_record.is_record(ObjectKey(Secret.KIND, namespace, name)):
        return "it is the record of a project's files"
    found = users(namespace, snapshot) if namespace and name else {}
    if found and name.startswith(saved_config.NAME_PREFIX):
        copy = snapshot.get(Secret, namespace, name)
        if copy is None or saved_config.RECORD not in copy.metadata.annotations:
            return "it may be the copy of a credential"
        name = (
            source.name if (source := saved_config.source_of(copy)[1]).kind == Secret.KIND else ""
        )
    return f"{found[name]} uses it" if name in found else ""


def filled_by(obj: Object, snapshot: Snapshot) -> Iterator[str]:
    """Yield the credentials that this Certificate or Issuer renews, such as a local CA's key."""
    namespace, is_concerned = obj.key.namespace, isinstance(obj, Certificate | Issuer)
    for it in snapshot.list(Certificate, namespace) if is_concerned else ():
        name = it.spec.secret_name
        if obj.key in (it.key, it.issuer_key()) and (why := reason(namespace, name, snapshot)):
            yield f"it fills the Secret {name}, and {why}"


def lost_with(obj: Object, snapshot: Snapshot) -> Iterator[str]:
    """Yield how deleting the object would delete a credential, open it or end its renewal."""
    yield from filled_by(obj, snapshot)
    if isinstance(obj, Issuer) and obj.spec.acme:
        yield "that would open its Secrets to the namespace's editors"
    is_namespace = obj.KIND == "Namespace"
    namespace = obj.key.name if is_namespace else obj.key.namespace
    if is_namespace and namespace in NAMESPACES:
        yield "it holds the Secrets of cluster-wide objects"
    owned = {secret.key.name for secret in snapshot.owned(Secret, obj.metadata.uid or "")}
    for name, user in users(namespace, snapshot).items() if is_namespace or owned else ():
        if is_namespace or name in owned:
            yield f"that would delete the Secret {name}, which {user} uses"


def named_by(obj: Object) -> Iterator[ObjectKey]:
    """Yield the Secrets that an object names, if it has no pods."""
    doc = unstructure(obj)
    if obj.KIND in ("Ingress", "IngressRoute"):
        found = config_references.of_document(doc)
    else:  # The field `secrets` of a ServiceAccount gives no access to them.
        fields = {name: doc.get(name) for name in ("spec", "imagePullSecrets")}
        found = config_references.of_field(fields, obj.key.namespace)
    yield from (ObjectKey(*named) for named in found if named.kind == Secret.KIND)
