"""The helpers make valid objects that fit together."""

import base64
import sys

import pytest

from edgek import manifests as m
from edgek.api.decoding.decode import examine
from edgek.manifests._documents import locate, to_document


def valid(obj):
    doc = to_document(obj)
    doc["metadata"]["namespace"] = "default"
    typed, errors = examine(doc)
    assert errors == []
    return typed


def config(name="site", text="a"):
    return m.ConfigMap(metadata=m.ObjectMeta(name=name), data={"file": text})


def test_a_web_application_fits_together():
    claim = m.make_claim("notes", "1Gi")
    web = m.make_deployment("notes", "notes:1", port=8080, mounts={"/data": claim})
    front = m.make_service(web, port=80)
    route = valid(m.make_ingress(front, "notes.example.com", tls_secret="tls")).spec
    spec, service = valid(web).spec, valid(front).spec
    assert spec.strategy.type == "Recreate"
    [volume], [main] = spec.template.spec.volumes, spec.template.spec.containers
    assert volume.persistent_volume_claim.claim_name == valid(claim).metadata.name
    assert [(v.name, v.mount_path) for v in main.volume_mounts] == [(volume.name, "/data")]
    assert main.readiness_probe.tcp_socket.port == 8080
    assert service.selector == spec.template.metadata.labels == {"app": "notes"}
    assert [(p.port, p.target_port) for p in service.ports] == [(80, 8080)]
    backend = route.rules[0].http.paths[0].backend.service
    assert (backend.name, backend.port.number) == ("notes", 80)
    assert [(t.hosts, t.secret_name) for t in route.tls] == [(("notes.example.com",), "tls")]


def test_what_is_not_given_is_not_stated():
    assert to_document(m.make_deployment("a", "a:1"))["spec"] == {
        "selector": {"matchLabels": {"app": "a"}},
        "template": {
            "metadata": {"labels": {"app": "a"}},
            "spec": {"containers": [{"name": "main", "image": "a:1"}]},
        },
    }


def test_every_source_can_be_mounted_whatever_its_name():
    mounts = {
        "/a": config("nginx.conf"),
        "/b": config("x" * 63),
        "/c": config(),
        "/d": config(),
        "/e": m.Secret(metadata=m.ObjectMeta(name="site")),
        "/f": m.Volume(name="tmp", empty_dir=m.EmptyDirVolumeSource()),
    }
    key = m.EnvVarSource(secret_key_ref=m.SecretKeySelector(name="site", key="k"))
    spec = valid(m.make_deployment("a", "a:1", mounts=mounts, env={"A": "", "B": key})).spec
    assert spec.strategy.type == "RollingUpdate"
    assert len(spec.template.spec.volumes) == 5
    assert spec.template.spec.containers[0].env[1].value_from.secret_key_ref.key == "k"


def test_a_changed_config_map_changes_the_pod_template():
    one, same, other = (
        to_document(m.make_deployment("a", "a:1", mounts={"/a": config(text=text)}))["spec"]
        for text in "aab"
    )
    assert one["template"] == same["template"] != other["template"]


def test_mistakes_are_reported_at_the_callers_line():
    web, line = m.make_deployment("a", "a:1", replica=3), sys._getframe().f_lineno
    mistakes = []
    assert to_document(web, mistakes)["spec"]["replicas"] == 3
    assert [(e.line, e.hint) for e in mistakes] == [(line, 'did you mean "replicas"?')]
    assert locate(web, "spec.template.spec.containers[0].image") == (__file__, line)
    with pytest.raises(TypeError, match="make_ingress needs a Service, got Deployment"):
        m.make_ingress(web, "example.com")


def test_a_site_with_https_and_a_login():
    service = m.make_service(m.make_deployment("notes", "notes:1", port=80))
    secret = m.make_login("family", {"ada": "$2y$a", "ben": "$2y$b"})
    assert base64.b64decode(valid(secret).data["auth"]) == b"ada:$2y$a\nben:$2y$b\n"
    ingress = valid(m.make_ingress(service, "a.test", issuer="lab", login=secret))
    assert ingress.spec.tls[0].secret_name == "notes-tls"
    assert ingress.metadata.annotations == {
        "cert-manager.io/cluster-issuer": "lab",
        "nginx.ingress.kubernetes.io/ssl-redirect": "true",
        "nginx.ingress.kubernetes.io/auth-type": "basic",
        "nginx.ingress.kubernetes.io/auth-secret": "family",
    }
    assert "annotations" not in to_document(m.make_ingress(service, "a.test"))["metadata"]
