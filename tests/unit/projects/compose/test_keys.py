"""Each key does what the manual's tables say: it has an effect, draws a warning, or is refused."""

import re

import pytest
import yaml

from edgek.cli.manual import section, text
from edgek.errors import Invalid
from edgek.projects.compose.draft import Site
from edgek.projects.compose.reading import forms, keys
from edgek.projects.compose.reading.loading import load
from edgek.projects.compose.translate import translate
from tests.support.objects.compose import Files, web

BASE = """
services:
  web:
    image: a
    command: [run]
    hostname: box
    depends_on: {db: {condition: service_healthy}}
    env_file: [{path: vars}]
    networks: {net: {}}
    ports: [{target: 80, published: 8080}]
    volumes: [{type: volume, source: data, target: /data}]
    devices: [{source: /dev/zero}]
    secrets: [{source: word}]
    configs: [{source: conf}]
    healthcheck: {test: a, start_period: 1m}
    post_start: [{command: a}]
    pre_stop: [{command: a}]
    ulimits: {nofile: {soft: 1, hard: 9}}
    deploy: {restart_policy: {condition: on-failure}}
  db: {image: a, networks: [net], volumes: ["/srv/db:/db"], healthcheck: {test: a}}
networks: {net: {}}
volumes: {data: {}, other: {}}
secrets: {word: {file: vars}, other: {file: more}}
configs: {conf: {file: run.sh}, other: {file: more}}
"""
FILES = {
    "app/vars": b"A='b'",
    "app/more": b"B=c",
    "app/run.sh": b"true",
    "app/other.yaml": b"services: {extra: {image: b, tty: true}}",
}
NAMES = {
    "services": "web", "networks": "net", "volumes": "data", "secrets": "word", "configs": "conf",
    "depends_on": "db", "ulimits": "nofile", "driver_opts": "mtu",
}  # fmt: skip
BY_FORM = {forms.boolean: True, forms.integer: 7, forms.number: 2, forms.size: "8m"}
BY_FORM |= {forms.seconds: "2s", forms.words: "other", forms.mode: 0o555, forms.external: True}
BIND = {"type": "bind", "source": "/srv/a"}
TMPFS = {"type": "tmpfs", "source": None}
STATELESS = {f"/services.*.{key}": None for key in ("ports", "volumes", "devices")}
# By the end of a key's path: a value, and the values of other keys that it needs, by their paths.
EXAMPLES = {
    "/include": ["other.yaml"],
    "/x-edgek": {"nodeSelector": {"a": "b"}},
    "/networks.*.internal": (True, {"/services.*.ports": None}),
    "/volumes.*.driver_opts": {"size": "2g"},
    "/volumes.*.driver": "rexray",
    "/networks.*.driver": "macvlan",
    ".enable_icc": "false",
    ".enable_ip_masquerade": "false",
    "s.*.file": "more",
    "s.*.environment": ("A", {"file": None}),
    "s.*.content": ("x", {"file": None}),
    "x-edgek": {"nodeName": "far"},
    "extends": {"service": "extra", "file": "other.yaml"},
    "restart": ("always", {"deploy": None}),
    "pull_policy": "always",
    "stop_signal": "SIGINT",
    "network_mode": ("host", {"networks": None, "ports": None}),
    "pid": "host",
    "cap_add": ["NET_ADMIN"],
    "cap_drop": ["ALL"],
    "security_opt": ["no-new-privileges"],
    "group_add": ["7"],
    "links": ["db:base"],
    "profiles": ["other"],
    "dns": "192.0.2.1",
    "dns_opt": ["rotate"],
    "tmpfs": "/scratch",
    "gpus": "all",
    "environment": {"C": "d"},
    "labels": {"com.centurylinklabs.watchtower.enable": "false"},
    "deploy.labels": {"traefik.http.routers.a.rule": "Host(`a.test`)"},
    "sysctls": {"net.core.somaxconn": "9"},
    "expose": ["81"],
    "extra_hosts": {"a": "192.0.2.1"},
    "volumes_from": ["db"],
    "working_dir": "/w",
    "reservations.devices": [{"driver": "nvidia"}],
    "update_config.order": ("start-first", STATELESS),
    "restart_policy.condition": "none",
    "depends_on.*.condition": "service_started",
    "depends_on.*.required": (False, {"/services.db.profiles": ["other"]}),
    "env_file.path": "more",
    "env_file.required": (False, {"path": "missing"}),
    "env_file.format": "raw",
    "ports.target": 81,
    "ports.published": 8081,
    "ports.host_ip": "127.0.0.1",
    "ports.protocol": "sctp",
    "volumes.type": "tmpfs",
    "source": "other",
    "devices.source": "/dev/null",
    "devices.permissions": "r",
    "target": "/elsewhere",
    "bind.propagation": "rshared",
    "bind.recursive": "disabled",
    "bind.create_host_path": False,
    "aliases": ["www"],
    "ipv4_address": "192.0.2.1",
    "ipv6_address": "2001:db8::1",
    "healthcheck.test": "other",
    "logging.driver": "none",
}  # fmt: skip
TYPES = {"volumes.bind.": BIND, "volumes.tmpfs.": TMPFS}
DIFFERENT = section(text("compose-keys"), "Keys that work differently")


def leaves(form, steps=()):
    """Yield the steps to each key that has no keys of its own, and its form. A list's step is 0."""
    while isinstance(form, keys.Short | keys.Always):
        form = form.form
    inner = form[0] if isinstance(form, list) else form
    while isinstance(inner, keys.Short):
        inner = inner.form
    if isinstance(inner, keys.Pairs) and isinstance(inner.form, dict):
        inner = {"*": inner.form}
    is_plain = isinstance(inner, dict) and inner == {"*": forms.text}
    if not isinstance(inner, dict) or is_plain or steps[-1:] in (("include",), ("extends",)):
        yield steps, form
        return
    for key, each in inner.items():
        yield from leaves(each, (*steps, 0, key) if isinstance(form, list) else (*steps, key))


def name_of(steps):
    """Return a key's path as the manual writes it."""
    return ("/" + ".".join(step for step in steps if step)).removeprefix("/services.*.")


def put(doc, steps, value):
    steps = [NAMES[steps[n - 1]] if step == "*" else step for n, step in enumerate(steps)]
    for step in steps[:-1]:
        doc = doc[step] if step == 0 else doc.setdefault(step, {})
    doc[steps[-1]] = value


def outcome(doc):
    """Return the objects and the warnings. There are no objects if the project is refused."""
    tree = Files({**FILES, "app/compose.yaml": yaml.safe_dump(doc).encode()})
    try:
        project = load(["app/compose.yaml"], tree, {"A": "x"})
        warnings = list(project.warnings)
        docs = [it.value for it in translate(project, Site(tree, "/srv/app", "pi"), warnings)]
    except Invalid as error:
        return None, list(error.errors)
    return docs, warnings


def example_of(name, form):
    """Return a value for a key, and the values of the other keys that it needs."""
    if isinstance(form, keys.Unused):
        return "x", {}
    ends = [end for end in EXAMPLES if f".{name}".endswith(end if "." in end[:2] else f".{end}")]
    if not ends:
        return BY_FORM.get(form, "x") if callable(form) else "x", {}
    example = EXAMPLES[max(ends, key=len)]
    return example if isinstance(example, tuple) else (example, {})


def without_and_with(steps, form):
    """Return the outcomes of a project without a key and with it."""
    name = name_of(steps)
    value, others = example_of(name, form)
    doc = yaml.safe_load(BASE)
    for start, fields in TYPES.items():
        if name.startswith(start):
            doc["services"]["web"]["volumes"][0] |= fields
    for other, given in others.items():
        put(doc, other[1:].split(".") if other[0] == "/" else (*steps[:-1], other), given)
    before = outcome(doc)
    put(doc, steps, value)
    return before, outcome(doc)


def is_listed(name, heading):
    return f"`{name}`" in section(text("compose-keys"), heading)


@pytest.mark.parametrize(
    ("steps", "form"), [pytest.param(*leaf, id=name_of(leaf[0])) for leaf in leaves(keys.PROJECT)]
)
def test_a_key_does_what_the_manual_says(steps, form):
    name = name_of(steps)
    (old_docs, old_notes), (docs, notes) = without_and_with(steps, form)
    new_notes = [note for note in notes if note.message not in {it.message for it in old_notes}]
    if isinstance(form, keys.Unused):
        assert [(note.hint, note.line > 0) for note in new_notes] == [(form.hint, True)]
        assert docs == (None if form.refused else old_docs)
        assert is_listed(name, "Refused keys" if form.refused else "Keys without effect")
    elif docs is None or docs == old_docs or new_notes:
        named = re.findall(r"[\w.]+", " ".join(re.findall("`(.*?)`", DIFFERENT)))
        words = {word for each in named for word in each.split(".")}
        assert name.rpartition(".")[2] in words, f"it is not simply honoured: {new_notes}"
        assert docs is not None or all(note.hint and note.line for note in new_notes)


@pytest.mark.parametrize(
    ("given", "rest", "words"),
    [
        ("devices: ['/dev/sda:/dev/sda:r']", "", "could read and write it"),
        ("devices: ['/dev/sda:w']", "", "could read and write it"),
        ("devices: ['/dev/by-path/pci-0:1:2:/dev/a']", "", "{source: PATH, target: PATH}"),
        ("logging: {driver: loki}", "", "would not be sent there"),
        ("restart: never", "", "write no, always"),
        ("security_opt: ['apparmor=strict']", "", "no AppArmor profile"),
        ("security_opt: ['mask=/etc']", "", "mount a `tmpfs`"),
        ("volumes: ['/mnt:/mnt:rslave']", "", "remove `rslave`"),
        (
            "volumes: [{type: bind, source: /a, target: /a, bind: {recursive: readonly}}]",
            "",
            "add `read_only",
        ),
        (
            "volumes: ['v:/v']",
            "volumes: {v: {driver_opts: {type: nfs, device: 'a:/b', o: sec=krb5p}}}",
            "krb5p",
        ),
        ("init: true", "networks: {default: {driver_opts: {encrypted: ''}}}", "network_encryption"),
        (
            "init: true",
            "networks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: false}}}",
            "reach each other",
        ),
        (
            "configs: [c], networks: {default: {ipv4_address: 10.9.0.2}}",
            "configs: {c: {content: 'to 10.9.0.2'}}",
            "relies on this address",
        ),
    ],
)
def test_a_value_that_would_lose_or_expose_something_is_refused(given, rest, words):
    with pytest.raises(Invalid) as raised:
        web(given, rest)
    (error,) = raised.value.errors
    assert words in str(error)
    assert error.hint
    assert error.line in (3, 4)


@pytest.mark.parametrize(
    "given",
    [
        "logging: {driver: json-file}",
        "logging: {driver: k8s-file}",
        "devices: ['/dev/sda:/dev/sda:rw']",
        "devices: [{source: '/dev/serial/by-path/pci-0000:00:14.0-usb-0:2', target: /dev/ttyUSB0}]",
        "devices: [{source: '/dev/serial/by-id/usb-Board_02:00:AA-if00'}]",
        "volumes: [{type: bind, source: /a, target: /a, bind: {recursive: enabled}}]",
        "cap_add: [SYS_NICE, IPC_LOCK], ulimits: {rtprio: 99, memlock: -1}",
    ],
)
def test_a_value_that_is_met_draws_no_word(given):
    assert not web(given).warnings


def test_a_service_that_logs_to_the_journal_runs_with_a_warning():
    (warning,) = web("logging: {driver: journald}").warnings
    assert "does not reach the journal" in warning.message


def test_a_network_without_masquerading_is_accepted_once_it_is_internal():
    options = "driver_opts: {com.docker.network.bridge.enable_ip_masquerade: false}"
    with pytest.raises(Invalid) as raised:
        web("init: true", f"networks: {{default: {{{options}}}}}")
    assert raised.value.errors[0].hint == "add `internal: true`"
    assert web("init: true", f"networks: {{default: {{internal: true, {options}}}}}").container()


def test_a_volume_on_a_host_path_is_read_only_if_its_options_say_so():
    volumes = "volumes: {v: {driver_opts: {type: none, device: /srv/a, o: 'bind,ro'}}}"
    assert web("volumes: ['v:/v']", volumes).container()["volumeMounts"][0]["readOnly"]


def test_the_agent_is_told_of_name_servers_and_of_a_service_without_a_log():
    result = web("dns: 192.0.2.1, logging: {driver: none}", "  db: {image: a}")
    assert result.notes()["edgek.dev/own-dns"] == "true"
    assert result.notes()["edgek.dev/no-log"] == "web"
    assert not result.notes("db").keys() & {"edgek.dev/own-dns", "edgek.dev/no-log"}


@pytest.mark.parametrize("name", ["SYS_NICE", "cap_sys_time", "IPC_LOCK", "SYS_RAWIO"])
def test_a_capability_without_effect_draws_a_warning(name):
    (warning,) = web(f"cap_add: [NET_ADMIN, {name}]").warnings
    assert f"{name.upper().removeprefix('CAP_')} has no effect" in warning.message
