"""Compose files go through the loader and the translation, and every result must be valid."""

import base64
import random

import pytest

from edgek.api.podspec import hooks
from edgek.errors import Invalid
from edgek.host.mounts.variables.expansion import expand
from edgek.projects.compose.draft import PROJECT, SERVICE, dns_name
from edgek.projects.compose.host import Host
from edgek.projects.compose.services.containers import literal
from edgek.projects.compose.translate import CONFIG_HASH
from tests.support.objects.compose import Result, claim, web


def test_a_plain_service_may_run_anywhere_and_is_open_only_to_its_network():
    result = web("volumes: ['/etc/localtime:/etc/localtime:ro']")
    assert list(result.docs) == [
        "Namespace/my-app", "NetworkPolicy/network-default", "Service/web", "Deployment/web",
        "WorkloadPolicy/images",
    ]  # fmt: skip
    assert {doc["metadata"]["labels"][PROJECT] for doc in result.docs.values()} == {"my-app"}
    assert not {"nodeName", "affinity"} & result.pod().keys()
    assert result.container()["imagePullPolicy"] == "IfNotPresent"
    member = {"matchLabels": {"network.edgek.dev/my-app-default": "true"}}
    policy = result.spec("NetworkPolicy/network-default")
    assert policy["podSelector"] == member
    assert policy["ingress"] == [{"from": [{"namespaceSelector": {}, "podSelector": member}]}]
    assert not result.warnings


@pytest.mark.parametrize(
    ("keys", "field", "value"),
    [
        ("command: echo $$(date) $$$$", "args", ["echo", "$$(date)", "$$$"]),
        ("entrypoint: [], command: [sleep]", "command", ["sleep"]),
        ("user: '0:44'", "securityContext", {"runAsUser": 0, "runAsGroup": 44}),
        ("cap_add: [cap_net_admin]", "securityContext", {"capabilities": {"add": ["NET_ADMIN"]}}),
        ("security_opt: ['no-new-privileges:true']", "securityContext",
         {"allowPrivilegeEscalation": False}),
        ("stop_signal: quit", "lifecycle", {"stopSignal": "SIGQUIT"}),
        ("stop_signal: '3', container_name: ''", "lifecycle", {"stopSignal": "SIGQUIT"}),
        ("mem_limit: 512m, cpus: 0.5", "resources",
         {"limits": {"cpu": "500m", "memory": "512Mi"}, "requests": {"cpu": "0", "memory": "0"}}),
        ("deploy: {resources: {limits: {memory: 1g}, reservations: {memory: 64m}}}", "resources",
         {"limits": {"memory": "1Gi"}, "requests": {"memory": "64Mi"}}),
        ("healthcheck: {test: echo $$(id), interval: 1500ms}", "readinessProbe",
         {"exec": {"command": ["/bin/sh", "-c", "echo $$(id)"]}, "periodSeconds": 2,
          "timeoutSeconds": 30, "failureThreshold": 3}),
        ("healthcheck: {test: [CMD, x]}", "livenessProbe", None),
        ("healthcheck: {test: [CMD, x], disable: true}", "readinessProbe", None),
        ("gpus: all", "env", [{"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"}]),
        ("ports: ['53:53', '53:53/udp', '192.0.2.7:81:80']", "ports",
         [{"containerPort": 53, "hostPort": 53},
          {"containerPort": 53, "hostPort": 53, "protocol": "UDP"},
          {"containerPort": 80, "hostPort": 81, "hostIP": "192.0.2.7"}]),
    ],
)  # fmt: skip
def test_fields_of_the_container(keys, field, value):
    assert web(keys).container().get(field) == value


def test_what_kubernetes_has_no_field_for_is_an_annotation():
    result = web(
        "init: true, user: www-data, ulimits: {nofile: 9}, extra_hosts: ['h:host-gateway']"
    )
    assert result.notes() == {
        "edgek.dev/docker-defaults": "web",
        "edgek.dev/init": "web",
        "edgek.dev/users": "web=www-data",
        "edgek.dev/ulimits": "web:nofile=9:9",
        "edgek.dev/host-names": "h",
        "edgek.dev/healthcheck": "web=0:0:0:0:0",
        "edgek.dev/restart": "web=unset",
    }


def test_text_reaches_the_container_unchanged():
    rng = random.Random(1)
    for _ in range(2000):
        text = "".join(rng.choices("$$()A ", k=rng.randrange(9)))
        assert expand(literal(text), {"A": "wrong", "": "wrong"}) == text


def test_the_names_that_find_data_stay_as_they_are():
    names = ["My_DB", "2fa", "db/var/lib/mysql/", "bind/.", "ü", "a" * 60]
    assert list(map(dns_name, names)) == [
        "my-db", "x2fa", "db-var-lib-mysql", "bind", "x", "a" * 43 + "-11ee3912",
    ]  # fmt: skip


def test_passwords_stand_only_in_a_secret_and_their_change_restarts_the_pod():
    def made(word):
        keys = f"env_file: e, environment: {{DB_PASS: {word}, DB: 'pg://u:{word}@db', TZ: UTC}}"
        return web(keys, files={"e": f"ANY='{word}$(x)'".encode()})

    result = made("hunter2")
    hidden = {"DB_PASS": "hunter2", "DB": "pg://u:hunter2@db", "ANY": "hunter2$(x)"}
    assert result.docs.pop("Secret/web-env")["stringData"] == hidden
    assert "hunter2" not in repr(result.docs)
    assert {"name": "TZ", "value": "UTC"} in result.container()["env"]
    assert result.notes()[CONFIG_HASH] == made("hunter2").notes()[CONFIG_HASH]
    assert result.notes()[CONFIG_HASH] != made("other").notes()[CONFIG_HASH]


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("'run --auth=${PW} $${PWD}'", ["run", "--auth=hunter2$(x)", "${PWD}"]),
        ("[run, '${PW}']", ["run", "hunter2$(x)"]),
        ("'run ${DB_PASS}'", ["run", "hunter2", "b"]),
    ],
)
def test_a_password_in_a_command_comes_from_the_secret(command, words):
    rest = "environment: [TZ=UTC, 'ARGS=-a $PW'], healthcheck: {test: [CMD-SHELL, 'ping $PW']}"
    result = web(
        f"command: {command}, {rest}", files={".env": b"PW='hunter2$(x)'\nDB_PASS=hunter2 b"}
    )
    hidden = result.docs.pop("Secret/web-env")["stringData"]
    assert "hunter2" not in repr(result.docs)
    assert {entry["name"] for entry in result.container()["env"]} - hidden.keys() == {"TZ"}
    assert [expand(word, hidden) for word in result.container()["args"]] == words
    assert hidden["EDGEK_HEALTHCHECK"] == "ping hunter2$(x)"


@pytest.mark.parametrize(
    ("keys", "warned"),
    [
        ("", True),
        ("environment: {PUID: 999}", False),
        ("user: '1000'", False),
        ("x-edgek: {claims: {/var/lib/postgresql/data: 5Gi}}", False),
    ],
)
def test_a_database_on_a_bind_mount_is_warned_of_its_owner(keys, warned):
    result = Result(
        f"services: {{db: {{image: pg, volumes: ['./pg:/var/lib/postgresql/data'], {keys}}}}}"
    )
    assert ["its own user" in w.message for w in result.warnings] == [True] * warned


def test_a_port_on_loopback_is_opened_to_no_other_pod_or_host():
    result = web("ports: ['127.0.0.1:81:80', '[::1]:81:80']")
    assert [port["hostIP"] for port in result.container()["ports"]] == ["127.0.0.1", "::1"]
    with pytest.raises(KeyError):
        result.spec("NetworkPolicy/web-ports")


def test_a_published_port_is_open_no_wider_than_the_file_says():
    result = web("ports: ['8080:80', '0.0.0.0:8443:443', '9000']")
    assert result.spec("NetworkPolicy/web-ports")["ingress"] == [
        {"ports": [{"port": 80}]},
        {"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}], "ports": [{"port": 443}]},
    ]
    assert [port["hostPort"] for port in result.container()["ports"]] == [8080, 8443]
    assert [w.path for w in result.warnings] == ["services.web.ports[2]"]
    assert result.spec("Deployment/web")["strategy"] == {"type": "Recreate"}
    assert "nodeName" not in result.pod()
    assert "'pi'" in repr(result.pod()["affinity"])


def test_an_internal_network_publishes_nothing_and_leads_nowhere_else():
    result = web("networks: [back], ports: ['80:80']", "networks: {back: {internal: true}}")
    assert "ports" not in result.container()
    peers, dns = result.spec("NetworkPolicy/web-internal")["egress"]
    assert peers["to"] == result.spec("NetworkPolicy/network-back")["ingress"][0]["from"]
    assert {port["port"] for port in dns["ports"]} == {53}


def test_every_name_of_a_service_resolves():
    result = Result("""
        services:
          my_db: {image: a, container_name: PG, networks: {proxy: {aliases: [db.local]}}}
          web: {image: b, links: ["my_db:sql"]}
        networks: {proxy: {external: true}}
    """)
    assert result.docs["Service/my-db"]["metadata"]["annotations"] == {
        "edgek.dev/aliases": "db.local,my_db,my_db.proxy,pg,pg.proxy,sql",
        "edgek.dev/networks": "proxy",
    }
    assert result.spec("Service/my-db")["publishNotReadyAddresses"]


def test_a_service_that_is_awaited_is_a_job_whose_name_follows_its_definition():
    def made(tag):
        waits = "depends_on: {setup: {condition: service_completed_successfully}}"
        return web(waits, f"  setup: {{image: 'a:{tag}'}}")

    result = made(1)
    assert result.notes()["edgek.dev/depends-on"] == "web:setup=completed"
    assert result.named("Deployment") == ["web"]
    assert result.named("Job") == made(1).named("Job") != made(2).named("Job")


def test_services_that_share_a_network_stack_share_a_pod():
    result = web("network_mode: 'service:vpn'", "  vpn: {image: a, ports: ['80:80']}")
    assert [c["name"] for c in result.pod("vpn")["containers"]] == ["vpn", "web"]
    assert result.named("Deployment") == ["vpn"]
    assert result.spec("Service/web")["selector"] == {SERVICE: "vpn"}
    assert result.notes("vpn")["edgek.dev/depends-on"] == "web:vpn=started"


@pytest.mark.parametrize(("capability", "is_marked"), [("net_raw", True), ("net_admin", False)])
def test_the_name_servers_of_a_vpn_client_need_no_annotation(capability, is_marked):
    others = f"  vpn: {{image: a, cap_add: [{capability}], dns: 10.8.0.1}}\n  db: {{image: a}}"
    result = web("network_mode: 'service:vpn'", others)
    assert ("edgek.dev/own-dns" in result.notes("vpn")) == is_marked


def test_a_host_path_pins_its_service_and_those_that_share_claims_with_it():
    result = Result("""
        services:
          far: {image: a, volumes: ["two:/two"]}
          near: {image: a, volumes: ["data:/one", "two:/two"]}
          web: {image: a, volumes: ["./data:/host", "data:/one", /cache]}
          free: {image: a, volumes: ["own:/own"]}
        volumes: {data: {driver_opts: {size: 20G}}, two: {}, own: {}}
    """)
    pins = {name: result.pod(name).get("nodeName") for name in result.named("Deployment")}
    assert pins == {"far": "pi", "near": "pi", "web": "pi", "free": None}
    assert result.mounts() == {
        "/host": ({"hostPath": {"path": "/srv/app/data"}}, None),
        "/one": (claim("data"), None),
        "/cache": (claim("web-cache"), None),
    }
    filled = [v["name"] for v in result.pod()["volumes"] if "persistentVolumeClaim" in v]
    assert result.notes()["edgek.dev/fill-volumes"] == ",".join(filled)
    assert result.spec("PersistentVolumeClaim/data")["resources"]["requests"] == {"storage": "20Gi"}


def test_relative_paths_of_a_checkout_are_config_maps_and_claims():
    files = {"a.conf": b"x", "site/bin/run.sh": b"y", "site/logo": b"\xff", "data/.gitkeep": b""}
    keys = "volumes: [./a.conf:/a, './site:/site:ro', ./data/db:/db, ./data:/all, ./tls.key:/k]"
    result = web(keys, files=files | {"tls.key": b"k"}, host_dir=None)
    mounts = result.mounts()
    assert mounts["/a"][1] == "a.conf"
    assert result.docs["ConfigMap/files-a-conf"]["data"] == {"a.conf": "x"}
    assert mounts["/site"][0]["configMap"]["items"][-1]["mode"] == 0o755
    assert base64.b64decode(result.docs["ConfigMap/files-site"]["binaryData"]["logo"]) == b"\xff"
    assert (mounts["/db"], mounts["/all"]) == (
        (claim("bind-data"), "db"),
        (claim("bind-data"), None),
    )
    assert result.named("Secret") == ["files-tls-key"]
    assert "nodeName" not in result.pod()
    assert not result.warnings


def test_only_a_volume_without_a_size_may_have_any():
    volumes = "volumes: {a: , b: {driver_opts: {size: 2G}}, c: }"
    result = web("volumes: [a:/a, b:/b, c:/c], x-edgek: {claims: {/c: 1Gi}}", volumes)
    notes = [
        result.docs[f"PersistentVolumeClaim/{n}"]["metadata"].get("annotations") for n in "abc"
    ]
    assert notes == [{"edgek.dev/any-size": "true"}, None, None]


def test_other_mounts():
    result = web(
        "shm_size: 1g, tmpfs: ['/run:size=64m,mode=755'], volumes: ['nas:/nas'], secrets: [db_pw]",
        "volumes: {nas: {driver_opts: {type: nfs, o: 'addr=nas.lan,ro', device: ':/films'}}}\n"
        "secrets: {db_pw: {file: pw}}",
        files={"pw": b"x"},
    )
    secret = {"secretName": "db-pw", "items": [{"key": "db_pw", "path": "db_pw"}]}
    assert result.mounts() == {
        "/nas": ({"nfs": {"server": "nas.lan", "path": "/films", "readOnly": True}}, None),
        "/run": ({"emptyDir": {"medium": "Memory", "mode": 0o755, "sizeLimit": "64Mi"}}, None),
        "/dev/shm": ({"emptyDir": {"medium": "Memory", "mode": 0o1777, "sizeLimit": "1Gi"}}, None),
        "/run/secrets/db_pw": ({"secret": secret}, "db_pw"),
    }


@pytest.mark.parametrize(
    ("keys", "rest", "line", "words"),
    [
        ("volumes: ['/var/run/docker.sock:/s:ro']", "", 3, "no Docker socket"),
        ("network_mode: 'container:other'", "", 3, "cannot join"),
        ("volumes: [a_b:/a, a-b:/b]", "volumes: {a_b: {}, a-b: {}}", 4, "would both be"),
        ("init: true", "  Web: {image: a}", 4, "would both be"),
        ("volumes: [a:/a]", "volumes: {a: {driver_opts: {type: cifs}}}", 4, "edgek help shares"),
        ("networks: [a]", "networks: {a: {driver: macvlan}}", 4, "edgek help lan"),
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "  b: {image: a, dns: 10.0.0.2}",
         3, "the name web"),
        ("volumes: [../../x:/x]", "", 3, "outside the tree"),
        ("volumes: [./big:/x]", "", 3, "up to 1 MiB"),
        ("volumes: [/data], scale: 2", "", 3, "replicas would share"),
        ("cap_add: [FLY]", "", 3, "FLY"),  # These two are found in the objects.
        ("sysctls: {vm.swappiness: 1}", "", 3, "vm.swappiness"),
    ],
)  # fmt: skip
def test_a_refusal_has_its_line_and_what_to_do(keys, rest, line, words):
    with pytest.raises(Invalid) as raised:
        web(keys, rest, files={"big": bytes(2 << 20)}, host_dir=None)
    error = raised.value.errors[0]
    assert (error.file, error.line) == ("app/compose.yaml", line)
    assert words in str(error)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "no effect"),
        ("volumes: [/srv/x:/x]", "any host"),
        ("volumes: [./conf:/x]", "mounted read-only"),
        ("depends_on: {db: {condition: service_healthy}}", "once it runs"),
    ],
)
def test_a_difference_from_docker_is_a_warning(keys, words):
    result = web(
        keys,
        "  db: {image: a, healthcheck: {disable: true}}",
        files={"conf/a": b""},
        host_dir=None,
        node="",
    )
    assert [(w.line, words in w.message) for w in result.warnings] == [(3, True)]


def test_volumes_from_shares_named_anonymous_and_image_volumes():
    text = """
    services:
      web: {image: nginx, volumes_from: ["app:ro"], volumes: [/own]}
      app: {image: app, volumes: [data:/data, /anonymous, ./bind:/bind, /own]}
    volumes: {data: }
    """
    result = Result(text, host=Host(volumes_of=lambda _image, _pull: ["/image"]))
    lent = result.mounts("app")
    shared = {path for path, source in result.mounts().items() if source == lent[path]}
    assert shared == {"/data", "/anonymous", "/bind", "/image"}
    mounts = result.container()["volumeMounts"]
    assert {mount["mountPath"] for mount in mounts if mount.get("readOnly")} == shared
    assert result.notes()["edgek.dev/fill-volumes"] == "web-own"


def test_one_container_name_twice_is_refused_unless_both_services_run():
    text = "services: {a: {image: a, container_name: x}, b: {image: a, container_name: x}}"
    with pytest.raises(Invalid) as raised:
        Result(text, host=Host(services=frozenset("a")))
    (warning,) = Result(text, host=Host(services=frozenset("ab"))).warnings
    assert warning.path == "services.b.container_name"
    assert raised.value.errors == (warning,)


@pytest.mark.parametrize("claims", [["data"], ["data", "my-app-data"]])
def test_a_default_volume_name_that_is_written_out_keeps_its_claim(claims):
    volumes = "volumes: {data: {name: my_app_data}}"
    result = web("volumes: [data:/d]", volumes, host=Host(claims=claims))
    assert result.named("PersistentVolumeClaim") == claims[-1:]


def test_only_a_hook_with_options_takes_the_annotation_and_it_shows_no_password():
    hook = "{command: 'login $PASSWORD', user: root, environment: [TOKEN=sesame, A=b]}"
    keys = f"pre_stop: [{{command: a b}}], post_start: [{hook}]"
    result = web(keys, files={".env": b"PASSWORD=sesame"})
    assert result.container()["lifecycle"]["preStop"] == {"exec": {"command": ["a", "b"]}}
    assert "sesame" not in str(result.docs["Deployment/web"])
    assert hooks.parse(result.notes()).keys() == {"web/postStart"}
    (step,) = hooks.parse(result.notes())["web/postStart"]
    secret = result.docs["Secret/web-env"]["stringData"]
    words = [expand(word, secret) for word in (step.user, *step.command, *step.env)]
    assert words == ["root", "login", "sesame", "TOKEN=sesame", "A=b"]


@pytest.mark.parametrize(("value", "wanted"), [("true", "web"), ("false", None)])
def test_a_service_can_ask_for_the_features_of_its_volumes(value, wanted):
    result = Result(f"services: {{web: {{image: a, x-edgek: {{volumeFeatures: {value}}}}}}}")
    marks = result.docs["Deployment/web"]["spec"]["template"]["metadata"]["annotations"]
    assert marks.get("edgek.dev/volume-features") == wanted


def test_a_source_that_must_exist_is_never_created():
    strict = "volumes: [{{type: bind, source: {}, target: /a, bind: {{create_host_path: false}}}}]"
    assert web(strict.format("/srv/a")).notes()["edgek.dev/existing-paths"] == "srv-a"
    assert "edgek.dev/existing-paths" not in web("volumes: [/srv/a:/a]").notes()
    from_git = web(strict.format("./a"), files={"a/.gitkeep": b""}, host_dir=None)
    assert from_git.named("PersistentVolumeClaim") == ["bind-a"]
    with pytest.raises(Invalid) as raised:
        web(strict.format("./a"), host_dir=None)
    assert "a is missing" in raised.value.errors[0].message
