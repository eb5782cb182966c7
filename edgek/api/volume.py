"""A pod's volumes (v1) and their sources."""

from __future__ import annotations

from edgek.api.claimspec import PersistentVolumeClaimTemplate
from edgek.api.container import ObjectFieldSelector, ResourceFieldSelector
from edgek.api.meta import wire
from edgek.api.quantity import Quantity
from edgek.util.classes import frozen

NO_DRIVERS = "edgek has no cloud or storage drivers"


@frozen(kw_only=True)
class EmptyDirVolumeSource:
    medium: str | None = None  # Memory is a tmpfs that counts as its writers' memory.
    size_limit: Quantity | None = None
    mode: int | None = None  # The default is 0o777.


@frozen(kw_only=True)
class HostPathVolumeSource:
    # User IDs differ on the host, so a container cannot write to a login's folder until you share
    # it with `sudo edgek host folder PATH`. See `edgek help folders`.
    path: str
    type: str | None = None  # "", DirectoryOrCreate, Directory, FileOrCreate, File, Socket, ...


@frozen(kw_only=True)
class NFSVolumeSource:
    server: str
    path: str
    read_only: bool | None = None


@frozen(kw_only=True)
class InputsVolumeSource:
    """Only in a Job: a read-only tree of files that was uploaded to its namespace."""

    digest: str | None = None  # of the tree's listing, with the digests of its files
    path: str | None = None  # Only in a manifest: the folder to upload. `digest` replaces it.


@frozen(kw_only=True)
class PersistentVolumeClaimVolumeSource:
    claim_name: str
    read_only: bool | None = None


@frozen(kw_only=True)
class EphemeralVolumeSource:
    volume_claim_template: PersistentVolumeClaimTemplate


@frozen(kw_only=True)
class KeyToPath:
    key: str
    path: str
    mode: int | None = None

    UNSUPPORTED = {"user": "the files belong to the container's root user"}


@frozen(kw_only=True)
class ConfigMapVolumeSource:
    name: str
    items: tuple[KeyToPath, ...] = ()
    default_mode: int | None = None
    optional: bool | None = None

    UNSUPPORTED = {"defaultUser": "the files belong to the container's root user"}


@frozen(kw_only=True)
class SecretVolumeSource:
    secret_name: str
    items: tuple[KeyToPath, ...] = ()
    default_mode: int | None = None
    optional: bool | None = None

    UNSUPPORTED = {"defaultUser": "the files belong to the container's root user"}


@frozen(kw_only=True)
class DownwardAPIVolumeFile:
    """A file that holds a field of the pod itself."""

    path: str
    field_ref: ObjectFieldSelector | None = None
    resource_field_ref: ResourceFieldSelector | None = None
    mode: int | None = None

    UNSUPPORTED = {"user": "the files belong to the container's root user"}


@frozen(kw_only=True)
class DownwardAPIVolumeSource:
    items: tuple[DownwardAPIVolumeFile, ...] = ()
    default_mode: int | None = None

    UNSUPPORTED = {"defaultUser": "the files belong to the container's root user"}


@frozen(kw_only=True)
class ConfigMapProjection:
    name: str
    items: tuple[KeyToPath, ...] = ()
    optional: bool | None = None


@frozen(kw_only=True)
class SecretProjection:
    name: str
    items: tuple[KeyToPath, ...] = ()
    optional: bool | None = None


@frozen(kw_only=True)
class DownwardAPIProjection:
    items: tuple[DownwardAPIVolumeFile, ...] = ()


@frozen(kw_only=True)
class ServiceAccountTokenProjection:
    path: str
    audience: str | None = None  # The default is the API.
    expiration_seconds: int | None = None

    UNSUPPORTED = {"user": "the files belong to the container's root user"}


@frozen(kw_only=True)
class VolumeProjection:
    """One of several sources that fill one volume."""

    config_map: ConfigMapProjection | None = None
    secret: SecretProjection | None = None
    downward_api: DownwardAPIProjection | None = wire("downwardAPI")
    service_account_token: ServiceAccountTokenProjection | None = None

    UNSUPPORTED = {
        "clusterTrustBundle": "there are no trust bundles; project a ConfigMap",
        "podCertificate": "edgek issues no pod certificates; project a Secret",
    }


@frozen(kw_only=True)
class ProjectedVolumeSource:
    sources: tuple[VolumeProjection, ...] = ()
    default_mode: int | None = None

    UNSUPPORTED = {"defaultUser": "the files belong to the container's root user"}


@frozen(kw_only=True)
class Volume:
    name: str
    empty_dir: EmptyDirVolumeSource | None = None
    host_path: HostPathVolumeSource | None = None
    config_map: ConfigMapVolumeSource | None = None
    secret: SecretVolumeSource | None = None
    downward_api: DownwardAPIVolumeSource | None = wire("downwardAPI")
    projected: ProjectedVolumeSource | None = None
    persistent_volume_claim: PersistentVolumeClaimVolumeSource | None = None
    ephemeral: EphemeralVolumeSource | None = None
    nfs: NFSVolumeSource | None = None  # A host needs `sudo edgek host share SERVER:PATH`.
    inputs: InputsVolumeSource | None = None  # Kubernetes does not have this source.

    UNSUPPORTED = {
        "awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker "
        "gcePersistentDisk glusterfs iscsi photonPersistentDisk portworxVolume quobyte rbd "
        "scaleIO storageos vsphereVolume": NO_DRIVERS,
        "image": "copy the files into an emptyDir with an init container",
        "gitRepo": "Kubernetes has deprecated it; use an init container",
    }
