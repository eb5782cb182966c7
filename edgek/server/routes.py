"""Parses a method and path into a Route.

    /api/v1/pods                                        all namespaces
    /api/v1/namespaces/NS/pods[/NAME[/SUBRESOURCE]]
    /api/v1/namespaces/NS/{pods,services}/NAME[:PORT]/proxy/...
    /api/v1/nodes/NAME/proxy/...                        the metrics of any node
    /apis/GROUP/VERSION/...                             the same for named groups
    /apis/edgek.dev/v1/{apply,status,why,describe}/...  edgek's own verbs
    /apis/edgek.dev/v1/{cluster,tokens,join,...}/...    cluster administration
    /apis/edgek.dev/v1/{loops,notify}/...               control loops, and test messages
    /apis/edgek.dev/v1/timeline[/KIND/NS/NAME]          what has happened
    /apis/edgek.dev/v1/{inspect,plan}/...               the dashboard's object view and actions
    /apis/edgek.dev/v1/{edit,drain}/...                 the dashboard's editor, and its drain
    /apis/edgek.dev/v1/rebalance                        one step of `edgek rebalance`
    /apis/edgek.dev/v1/replacements/NS/POD              one step of a drain
    /apis/edgek.dev/v1/updates[/check|/take]            the newer images of workloads
    /apis/edgek.dev/v1/updates/{pull|history|next}      the images of `edgek compose`
    /apis/edgek.dev/v1/projects/...                     projects and their restore points
    /apis/edgek.dev/v1/failovers/NODE                   going on without a dead host
    /apis/edgek.dev/v1/processes/NS/POD/CONTAINER       the processes of a container
    /apis/edgek.dev/v1/data                             the places where workloads keep data
    /apis/edgek.dev/v1/images                           this node's images
    /apis/edgek.dev/v1/inputs/NS                        the upload of a Job's inputs
    /apis/edgek.dev/v1/volumes/...                      the files, status and trash of volumes
    /apis/edgek.dev/v1/autoscaling/...                  the readings and decisions of autoscalers
    /apis/edgek.dev/v1/backup/...                       the parts of a backup or a restore
    /apis/metrics.k8s.io/v1beta1/{nodes,pods}           current resource usage
    /apis/authorization.k8s.io/v1/...                   access reviews
    /apis/edgek.dev/v1/dashboard/{link,login,watch}     the live page's sessions and watches
    /apis/edgek.dev/v1/dashboard/projects[/...]         the projects, for the live page
    /ui/...                                             the live page's files
    /metrics[/cadvisor]                                 Prometheus metrics

Source: Kubernetes API concepts, "Resource URIs".
"""

from __future__ import annotations

from functools import lru_cache
from urllib.parse import unquote

from edgek.api.machinery import unsupported
from edgek.api.registry import KINDS, Kind
from edgek.errors import EdgekError, NotFound, UnknownRoute
from edgek.util.classes import evolve, frozen

NATIVE_GROUP = "edgek.dev"
NATIVE_VERBS = frozenset({"apply", "status", "why", "describe", "conflicts"})
IMAGES = f"/apis/{NATIVE_GROUP}/v1/images"
_UPLOADS = (IMAGES, *(f"/apis/{NATIVE_GROUP}/v1/backup/{part}" for part in ("objects", "volumes")))
SEGMENTS_MAX = 12
ROUTES_KEPT = 1024  # clients ask for the same again and again; about 0.5 kB each
_NATIVE = {"apply": ("POST",), "conflicts": ("GET", "HEAD", "POST")}

ACCESS = ("authorization.k8s.io", "v1")  # group and version of reviews; none is kept
REVIEWS = {  # resource -> group
    "selfsubjectaccessreviews": ACCESS[0],
    "selfsubjectrulesreviews": ACCESS[0],
    "subjectaccessreviews": ACCESS[0],
    "localsubjectaccessreviews": ACCESS[0],
    "selfsubjectreviews": "authentication.k8s.io",
}
METRICS = ("metrics.k8s.io", "v1beta1")  # group and version; its objects are made when asked for

AUTOSCALING_V1 = (
    "autoscaling",
    "v1",
)  # `rest/views/hpa_v1.py` converts it to and from the stored v2
EVENTS_V1 = ("events.k8s.io", "v1")  # see `rest/events/events_v1.py`
GATEWAY_V1BETA1 = ("gateway.networking.k8s.io", "v1beta1")  # see `rest/views/gateway_v1beta1.py`
_NODE_LEASES = ("coordination.k8s.io", "v1", "namespaces", "kube-node-lease", "leases")

_COLLECTION = {"GET": "list", "HEAD": "list", "POST": "create", "DELETE": "deletecollection"}
_ITEM = {"GET": "get", "HEAD": "get", "PUT": "replace", "PATCH": "patch", "DELETE": "delete"}
_CONNECT = {
    "log": ("GET", "HEAD"),
    "exec": ("GET", "POST"),
    "attach": ("GET", "POST"),
    "portforward": ("GET", "POST"),
    "eviction": ("POST",),
    "signal": ("POST",),
    "grace": ("POST",),
}
_FILE_VERBS = ("ls", "du", "stat", "download", "upload", "written")
_PROXIED = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
_PAGES = {"version", "healthz", "livez", "readyz", "api", "apis", "openapi"}
CLUSTER_VERBS = frozenset(
    {"cluster", "tokens", "join", "membership", "removals", "keys", "voters", "credentials"}
)


class MethodNotAllowed(EdgekError):
    reason = "MethodNotAllowed"
    status = 405


_BY_PATH = {(k.group, k.version, k.plural): k for k in KINDS.kinds}


@frozen
class ApiRoute:
    """A parsed request. `verb` selects the handler. A resource has a `kind`, discovery and health
    have a `page`, and edgek's own verbs have `native`; `rest` holds their further path segments.
    `namespace` is "" for all namespaces and for cluster-scoped kinds."""

    verb: str
    kind: Kind | None = None
    namespace: str = ""
    name: str = ""
    subresource: str = ""  # "", status, scale, finalize, ephemeralcontainers
    page: str = ""
    native: str = ""
    rest: tuple[str, ...] = ()
    converted: str = ""  # The module in `rest` that serves the kind in another API version.


@lru_cache(ROUTES_KEPT)
def parse(method: str, path: str) -> ApiRoute:
    """Raises NotFound for a path that leads nowhere, MethodNotAllowed for a wrong verb on it."""
    parts = tuple(unquote(p) for p in path.strip("/").split("/"))
    match parts:
        case ("api", "v1", "namespaces", namespace, "pods" | "services" as of, name, "proxy", *_):
            if namespace and name:  # The rest of the path is the pod's, and may be anything.
                _allow(method, _PROXIED)
                return ApiRoute("proxy", _BY_PATH["", "v1", of], namespace, name, "proxy")
        case ("api", "v1", "nodes", name, "proxy", *_) if name:
            _allow(method, ("GET", "HEAD"))
            return ApiRoute("nodeproxy", KINDS.by_name["Node"], "", name, "proxy", rest=parts[5:])
    if len(parts) > SEGMENTS_MAX or "" in parts[:-1]:
        raise UnknownRoute()
    match parts:
        case ("api", "v1", *rest) if rest:
            return _resource(method, "", "v1", tuple(rest))
        case ("apis", "edgek.dev", "v1", verb, *rest):
            return _native(method, path, verb, tuple(rest))
        case ("apis", group, version, *rest) if rest:
            return _in_group(method, group, version, tuple(rest))
        case ("ui", *_):
            _allow(method, ("GET", "HEAD"))
            return ApiRoute("ui")
        case ("metrics",) | ("metrics", "cadvisor"):
            _allow(method, ("GET", "HEAD"))
            return ApiRoute("prometheus", rest=parts)
        case (page, *rest) if page in _PAGES:
            _allow(method, ("GET", "HEAD"))
            return ApiRoute("page", page=page, rest=tuple(rest))
        case _:
            raise UnknownRoute()


def is_upload(method: str, target: str) -> bool:
    """Whether the handler reads the body itself, piece by piece."""
    return method == "POST" and target.partition("?")[0] in _UPLOADS


def _native(method: str, path: str, verb: str, rest: tuple[str, ...]) -> ApiRoute:
    """A path in edgek's own group, which has verbs as well as kinds."""
    match verb, *rest:
        case _ if verb in NATIVE_VERBS:
            _allow(method, _NATIVE.get(verb, ("GET", "HEAD")))
            return ApiRoute("native", native=verb, rest=rest)
        case _ if verb in CLUSTER_VERBS:
            return ApiRoute("cluster", native=verb, rest=rest)  # Its handler checks the method.
        case ("dashboard", "link" | "login" | "watch" as part):
            methods = {"link": ("POST",), "login": ("POST", "DELETE"), "watch": ("GET",)}
            _allow(method, methods[part])
            return ApiRoute("watches" if part == "watch" else "login", rest=rest)
        case ("dashboard", "projects") | ("dashboard", "projects", _, "files" | "dismissal"):
            _allow(method, ("GET",))
            return ApiRoute("projects", rest=rest[1:])
        case ("projects", _, "move"):
            _allow(method, ("GET", "POST", "DELETE"))
            return ApiRoute("project-move", rest=rest[:1])
        case ("projects", *_):
            _allow(method, ("GET", "POST", "DELETE"))
            return ApiRoute("project", rest=rest)
        case ("processes", namespace, pod, container):  # It needs the permission for exec.
            _allow(method, ("GET",))
            return ApiRoute(verb, KINDS.by_name["Pod"], namespace, pod, "exec", rest=(container,))
        case ("files", namespace, pod, action) if action in _FILE_VERBS:
            _allow(method, ("GET",))  # It needs the permission for exec too.
            return ApiRoute(verb, KINDS.by_name["Pod"], namespace, pod, "exec", rest=(action,))
        case ("replacements", namespace, pod):  # It needs the permission for an eviction.
            _allow(method, ("POST",))
            return ApiRoute(verb, KINDS.by_name["Pod"], namespace, pod, "eviction")
        case ("inputs", namespace) if namespace:
            _allow(method, ("GET",))
            return ApiRoute(verb, KINDS.by_name["Job"], namespace)
        case ("images",) if path == IMAGES:
            _allow(method, ("GET", "HEAD", "POST", "DELETE"))
        case ("rebalance",) | ("notify" | "drain", *_):
            _allow(method, ("POST",))
        case ("updates", "check" | "take" | "versions"):
            _allow(method, ("POST",))
        case ("devices" | "data" | "updates",) | ("inspect" | "plan" | "autoscaling", *_):
            _allow(method, ("GET",))
        case ("updates", "pull" | "history" | "next" as part):
            _allow(method, ("GET",) if part == "next" else ("POST",))
            return ApiRoute("pulls", rest=rest)
        case ("data", "next-point" | "point-size" | "unportable"):
            _allow(method, ("GET",))
        case ("loops" | "timeline", *_):
            _allow(method, ("GET", "HEAD"))
        case ("backup" | "failovers", _) | ("edit", *_):
            _allow(method, ("GET", "POST"))
        case ("volumes", *_):
            _allow(method, ("GET", "POST", "DELETE"))
        case _:
            return _resource(method, NATIVE_GROUP, "v1", (verb, *rest))
    return ApiRoute(verb, rest=rest)


def _in_group(method: str, group: str, version: str, rest: tuple[str, ...]) -> ApiRoute:
    """A path in another named group, whose objects may be computed or converted."""
    match group, version, *rest:
        case _ if (group, version) == METRICS:
            _allow(method, ("GET", "HEAD"))
            return ApiRoute("metrics", rest=rest)
        case (_, "v1", *scope, review) if REVIEWS.get(review) == group:
            return _review(method, scope, review)
        case ("authentication.k8s.io", "v1", "tokenreviews"):
            _allow(method, ("POST",))
            return ApiRoute("tokenreview")
        case _ if (group, version) == AUTOSCALING_V1:
            return evolve(_resource(method, group, "v2", rest), converted="hpa_v1")
        case _ if (group, version) == GATEWAY_V1BETA1:
            return evolve(_resource(method, group, "v1", rest), converted="gateway_v1beta1")
        case _ if (group, version) == EVENTS_V1:
            route = _resource(method, "", "v1", rest)
            if route.kind is not KINDS.by_name["Event"]:
                raise NotFound("the server could not find the requested resource")
            return evolve(route, converted="events_v1")
        case (*lease, name) if tuple(lease) == _NODE_LEASES and method == "GET":
            return ApiRoute("get", KINDS.by_name["Node"], name=name, converted="node_lease")
    return _resource(method, group, version, rest)


def _review(method: str, scope: list[str], review: str) -> ApiRoute:
    namespace = scope[-1] if scope else ""
    if scope != (["namespaces", namespace] if review.startswith("local") else []):
        raise NotFound("the server could not find the requested resource")
    _allow(method, ("POST",))
    return ApiRoute("access", namespace=namespace, rest=(review,))


def _resource(method: str, group: str, version: str, parts: tuple[str, ...]) -> ApiRoute:
    namespace = ""
    if parts[0] == "namespaces" and len(parts) >= 3 and (group, version, parts[2]) in _BY_PATH:
        namespace, parts = parts[1], parts[2:]
    kind = _BY_PATH.get((group, version, parts[0]))
    plural = parts[2] if parts[0] == "namespaces" and len(parts) >= 3 else parts[0]
    if kind is None and (refusal := unsupported.refusal(plural)):
        raise NotFound(refusal)
    if kind is None or (namespace and not kind.namespaced) or len(parts) > 3:
        raise NotFound("the server could not find the requested resource")
    name = parts[1] if len(parts) > 1 else ""
    subresource = parts[2] if len(parts) > 2 else ""
    if name and kind.namespaced and not namespace:
        raise NotFound("the server could not find the requested resource")
    if not name:
        return _collection(method, kind, namespace)
    return _item(method, kind, namespace, name, subresource)


def _collection(method: str, kind: Kind, namespace: str) -> ApiRoute:
    _allow(method, _COLLECTION)
    verb = _COLLECTION[method]
    if verb == "create" and kind.namespaced and not namespace:
        raise MethodNotAllowed("create object: the path needs a namespace")
    return ApiRoute(verb, kind, namespace)


def _item(method: str, kind: Kind, namespace: str, name: str, subresource: str) -> ApiRoute:
    if kind.name == "Pod" and subresource in _CONNECT:
        _allow(method, _CONNECT[subresource])
        return ApiRoute(subresource, kind, namespace, name, subresource)
    if kind.name == "ServiceAccount" and subresource == "token":
        _allow(method, ("POST",))
        return ApiRoute("token", kind, namespace, name, subresource)
    if kind.name == "Namespace" and subresource == "finalize":
        _allow(method, ("PUT",))
        return ApiRoute("replace", kind, namespace, name, subresource)
    has = {"status": kind.status, "scale": kind.scale, "ephemeralcontainers": kind.name == "Pod"}
    if subresource and not has.get(subresource):
        raise NotFound("the server could not find the requested resource")
    _allow(method, _ITEM if not subresource else ("GET", "HEAD", "PUT", "PATCH"))
    return ApiRoute(_ITEM[method], kind, namespace, name, subresource)


def _allow(method: str, methods: tuple[str, ...] | dict[str, str]) -> None:
    if method not in methods:
        raise not_allowed(method)


def not_allowed(method: str) -> MethodNotAllowed:
    return MethodNotAllowed(f"serve request: {method} is not allowed here")
