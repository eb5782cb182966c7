"""volumes.env: Kubernetes' order and words, optional references, limits."""

import base64
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.container import (
    ConfigMapEnvSource,
    ConfigMapKeySelector,
    Container,
    EnvFromSource,
    EnvVar,
    EnvVarSource,
    ObjectFieldSelector,
    ResourceFieldSelector,
    ResourceRequirements,
    SecretEnvSource,
    SecretKeySelector,
)
from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.api.quantity import Quantity
from edgek.errors import ConfigError
from edgek.host.mounts.variables.env import ENV_BYTES_MAX, ENV_ENTRY_BYTES_MAX, resolve_env

META = ObjectMeta(
    name="web-0", namespace="shop", uid="u-1", labels={"app": "web"}, annotations={"a/b": "note"}
)
POD = Pod(metadata=META)


def configmap(name="cm", **data):
    return ConfigMap(metadata=ObjectMeta(name=name, namespace="shop"), data=data)


def secret(name="sec", **data):
    encoded = {k: base64.b64encode(v).decode() for k, v in data.items()}
    return Secret(metadata=ObjectMeta(name=name, namespace="shop"), data=encoded)


def resolve(container, *objects, pod=POD):
    def find(kind, namespace, name):
        return next(
            (
                o
                for o in objects
                if (o.KIND, o.metadata.namespace, o.metadata.name) == (kind, namespace, name)
            ),
            None,
        )

    return resolve_env(
        pod,
        container,
        partial(find, "ConfigMap"),
        partial(find, "Secret"),
        pod_ips=("10.42.0.5", "fd00::5"),
        host_ip="192.0.2.1",
        node_name="node-a",
        allocatable={"cpu": Quantity.parse("3500m"), "memory": Quantity.parse("1Gi")},
    )


def var(name, **source):
    return EnvVar(name=name, value_from=EnvVarSource(**source))


def field_var(path):
    return Container(name="c", env=(var("X", field_ref=ObjectFieldSelector(field_path=path)),))


def test_env_from_comes_first_in_order_and_env_overrides():
    c = Container(
        name="c",
        env_from=(
            EnvFromSource(config_map_ref=ConfigMapEnvSource(name="cm")),
            EnvFromSource(prefix="S_", secret_ref=SecretEnvSource(name="sec")),
        ),
        env=(EnvVar(name="B", value="mine"), EnvVar(name="Z"), EnvVar(name="R", value="$(B)")),
    )
    got = resolve(c, configmap(A="1", B="2"), secret(P=b"pw"))
    assert list(got.items()) == [
        ("A", "1"), ("B", "mine"), ("S_P", "pw"), ("Z", ""), ("R", "mine"),
    ]  # fmt: skip


def test_a_later_env_from_replaces_an_earlier_one():
    c = Container(
        name="c",
        env_from=(
            EnvFromSource(config_map_ref=ConfigMapEnvSource(name="one")),
            EnvFromSource(config_map_ref=ConfigMapEnvSource(name="two")),
        ),
    )
    assert resolve(c, configmap("one", A="1"), configmap("two", A="2")) == {"A": "2"}


def test_keys_of_configmaps_and_secrets():
    c = Container(
        name="c",
        env=(
            var("A", config_map_key_ref=ConfigMapKeySelector(name="cm", key="k")),
            var("B", secret_key_ref=SecretKeySelector(name="sec", key="p")),
        ),
    )
    assert resolve(c, configmap(k="v"), secret(p="ü".encode())) == {"A": "v", "B": "ü"}


@pytest.mark.parametrize(
    ("container", "words"),
    [
        (
            Container(
                name="c", env_from=(EnvFromSource(config_map_ref=ConfigMapEnvSource(name="x")),)
            ),
            'configmap "x" not found',
        ),
        (
            Container(name="c", env_from=(EnvFromSource(secret_ref=SecretEnvSource(name="x")),)),
            'secret "x" not found',
        ),
        (
            Container(
                name="c",
                env=(var("A", config_map_key_ref=ConfigMapKeySelector(name="cm", key="no")),),
            ),
            "couldn't find key no in ConfigMap shop/cm",
        ),
        (
            Container(
                name="c", env=(var("A", secret_key_ref=SecretKeySelector(name="sec", key="no")),)
            ),
            "couldn't find key no in Secret shop/sec",
        ),
        (
            Container(
                name="c", env=(var("A", secret_key_ref=SecretKeySelector(name="y", key="no")),)
            ),
            'secret "y" not found',
        ),
        (
            Container(
                name="c", env=(var("A", secret_key_ref=SecretKeySelector(name="sec", key="raw")),)
            ),
            "key raw in Secret shop/sec is not UTF-8 text",
        ),
        (field_var("metadata.labels"), "unknown path"),
        (field_var("status.phase"), "unknown path"),
    ],
)
def test_what_is_missing_is_said(container, words):
    with pytest.raises(ConfigError) as caught:
        resolve(container, configmap(k="v"), secret(p=b"q", raw=b"\xff\xfe"))
    assert words in str(caught.value)
    assert caught.value.reason == "CreateContainerConfigError"
    assert caught.value.retryable


def test_optional_references_are_left_out():
    c = Container(
        name="c",
        env_from=(
            EnvFromSource(config_map_ref=ConfigMapEnvSource(name="x", optional=True)),
            EnvFromSource(secret_ref=SecretEnvSource(name="x", optional=True)),
        ),
        env=(
            var("A", config_map_key_ref=ConfigMapKeySelector(name="x", key="k", optional=True)),
            var("B", config_map_key_ref=ConfigMapKeySelector(name="cm", key="no", optional=True)),
            var("C", secret_key_ref=SecretKeySelector(name="x", key="k", optional=True)),
            EnvVar(name="D", value="d"),
        ),
    )
    assert resolve(c, configmap(k="v")) == {"D": "d"}


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("metadata.name", "web-0"),
        ("metadata.namespace", "shop"),
        ("metadata.uid", "u-1"),
        ("metadata.labels['app']", "web"),
        ("metadata.labels['none']", ""),
        ("metadata.annotations['a/b']", "note"),
        ("spec.nodeName", "node-a"),
        ("spec.serviceAccountName", "default"),
        ("status.podIP", "10.42.0.5"),
        ("status.podIPs", "10.42.0.5,fd00::5"),
        ("status.hostIP", "192.0.2.1"),
    ],
)
def test_field_paths(path, value):
    assert resolve(field_var(path)) == {"X": value}


def expanded(*env, **data):
    """The values of these variables, after a ConfigMap with `data` was taken in whole."""
    ref = ConfigMapEnvSource(name="cm")
    c = Container(name="c", env_from=(EnvFromSource(config_map_ref=ref),), env=env)
    return resolve(c, configmap(**data), secret(p=b"$(A)"))


def test_a_value_sees_what_stands_before_it():
    env = (EnvVar(name="A", value="$(FROM)-$(B)"), EnvVar(name="B", value="$(A)!"))
    assert expanded(*env, FROM="f") == {"FROM": "f", "A": "f-$(B)", "B": "f-$(B)!"}


def test_a_value_sees_its_own_name_as_it_was_before():
    env = (EnvVar(name="PATH", value="/opt:$(PATH)"), EnvVar(name="PATH", value="$(PATH):/x"))
    assert expanded(*env, PATH="/bin") == {"PATH": "/opt:/bin:/x"}


def test_only_what_the_manifest_says_is_expanded():
    env = (
        EnvVar(name="A", value="1"),
        var("P", secret_key_ref=SecretKeySelector(name="sec", key="p")),
    )
    assert expanded(*env, M="$(A)") == {"M": "$(A)", "A": "1", "P": "$(A)"}


def amount(resource, divisor=None, container_name=None, **resources):
    ref = ResourceFieldSelector(
        resource=resource,
        container_name=container_name,
        divisor=Quantity.parse(divisor) if divisor else None,
    )
    said = {
        which: {name: Quantity.parse(text) for name, text in amounts.items()}
        for which, amounts in resources.items()
    }
    c = Container(
        name="c", env=(var("X", resource_field_ref=ref),), resources=ResourceRequirements(**said)
    )
    other = Container(
        name="other", resources=ResourceRequirements(limits={"memory": Quantity.parse("2Mi")})
    )
    pod = Pod(metadata=META, spec=PodSpec(containers=(c, other)))
    return resolve(c, pod=pod)["X"]


@pytest.mark.parametrize(
    ("resource", "divisor", "limit", "value"),
    [
        ("limits.cpu", None, "250m", "1"),  # whole ones, rounded up
        ("limits.cpu", "0", "1001m", "2"),
        ("limits.cpu", "1m", "250m", "250"),
        ("limits.memory", None, "64Mi", "67108864"),
        ("limits.memory", "1Mi", "64M", "62"),
        ("limits.memory", "1Gi", "64Mi", "1"),
        ("limits.memory", "1Mi", None, "1024"),  # of the node
        ("limits.cpu", "1m", None, "3500"),
        ("limits.ephemeral-storage", None, None, "0"),  # the node says nothing of it
        ("requests.memory", None, "64Mi", "0"),  # defaults are the API's, not ours
    ],
)
def test_resource_fields(resource, divisor, limit, value):
    name = resource.partition(".")[2]
    assert amount(resource, divisor, limits={name: limit} if limit else {}) == value


def test_a_resource_field_of_another_container():
    assert amount("limits.memory", "1Mi", container_name="other") == "2"
    with pytest.raises(ConfigError, match="container 'none' not found"):
        amount("limits.memory", container_name="none")


def test_a_value_over_the_kernels_limit_is_refused_and_one_at_it_is_not():
    room = ENV_ENTRY_BYTES_MAX - len("A") - 2
    ok = Container(name="c", env=(EnvVar(name="A", value="x" * room),))
    assert len(resolve(ok)["A"]) == room
    with pytest.raises(ConfigError, match="environment variable A is 131072 bytes"):
        resolve(Container(name="c", env=(EnvVar(name="A", value="x" * (room + 1)),)))


def test_all_values_together_are_bounded():
    many = tuple(EnvVar(name=f"V{i}", value="x" * 100_000) for i in range(11))
    assert ENV_BYTES_MAX < 11 * 100_000
    with pytest.raises(ConfigError, match="the environment takes"):
        resolve(Container(name="c", env=many))


def test_nul_is_refused():
    with pytest.raises(ConfigError, match="NUL"):
        resolve(Container(name="c", env=(EnvVar(name="A", value="a\0b"),)))


names = st.text("ABCXYZ_", min_size=1, max_size=4)
values = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0$"), max_size=20)


@given(
    st.lists(st.dictionaries(names, values, max_size=5), max_size=3),
    st.lists(st.tuples(names, values), max_size=6),
)
def test_it_is_a_chain_of_dictionary_updates(maps, env):
    c = Container(
        name="c",
        env_from=tuple(
            EnvFromSource(config_map_ref=ConfigMapEnvSource(name=f"m{i}")) for i in range(len(maps))
        ),
        env=tuple(EnvVar(name=n, value=v) for n, v in env),
    )
    expected: dict[str, str] = {}
    for m in maps:
        expected |= m
    expected |= dict(env)
    assert resolve(c, *(configmap(f"m{i}", **m) for i, m in enumerate(maps))) == expected
