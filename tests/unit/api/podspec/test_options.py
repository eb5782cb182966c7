"""The annotations for Docker's options and names are checked."""

import pytest

from edgek.api import levels
from edgek.api.decoding.decode import admit
from edgek.api.manifest import load
from edgek.api.podspec import options
from edgek.api.podspec.options import FORMS
from tests.support.objects.apikit import container, deployment, one_refusal, pod, service
from tests.support.paths import FIXTURES


def marked(doc, key, value):
    doc["metadata"]["annotations"] = {key: value}
    return doc


@pytest.mark.parametrize("key", [key for key in FORMS if key != options.ONE_OFF])
def test_the_example_of_each_option_is_valid_and_needs_its_level(key):
    doc = pod(container(name="web"), volumes=[{"name": "data", "emptyDir": {}}])
    admit(marked(doc, key, FORMS[key][1]), create=True)
    newer = (options.EXISTING_PATHS, options.NO_LOG, options.OWN_DNS, options.PROBE_VARIABLES)
    assert (levels.needed("Pod", doc) == 8) == (key in newer)


def test_a_one_off_may_not_restart():
    admit(marked(pod(restartPolicy="Never"), options.ONE_OFF, "keep"), create=True)
    restarting = marked(pod(), options.ONE_OFF, "keep")
    one_refusal(restarting, f"metadata.annotations[{options.ONE_OFF}]", "restartPolicy Never")


@pytest.mark.parametrize(
    ("key", "value", "words"),
    [
        ("depends-on", "c:db=happy", "like web:db=healthy"),
        ("init", "nobody", "no container named 'nobody'"),
        ("fill-volumes", "data", "no volume named 'data'"),
        ("host-names", "a\nb", "like host.docker.internal"),
        ("ulimits", "c:files=1:2", "like web:nofile"),
        ("users", "c=00", "like web=www-data"),
    ],
)
def test_a_wrong_option_is_refused_in_a_pod_and_in_a_template(key, value, words):
    key, workload = f"edgek.dev/{key}", deployment()
    one_refusal(marked(pod(), key, value), f"metadata.annotations[{key}]", words)
    marked(workload["spec"]["template"], key, value)
    one_refusal(workload, f"spec.template.metadata.annotations[{key}]", words)


@pytest.mark.parametrize("key", ["edgek.dev/aliases", "edgek.dev/networks"])
def test_the_names_of_a_service_are_checked(key):
    admit(marked(service(), key, "my_db, Db.local"), create=True)
    one_refusal(marked(service(), key, "a/b"), f"metadata.annotations[{key}]", "'a/b'")


def test_the_options_that_level_4_stored_keep_their_meaning():
    (stored,) = load((FIXTURES / "compose/options-4.yaml").read_bytes())
    marks = stored.doc["metadata"]["annotations"]
    assert [options.restart_rule(marks, name) for name in ("web", "seed")] == ["on-failure:3", "no"]
    ((_, *numbers),) = options.entries(marks, options.HEALTHCHECK)
    assert dict(zip(options.CHECK_SETTINGS, map(int, numbers), strict=True)) == {
        "interval": 10, "timeout": 0, "retries": 4, "start_period": 60, "start_interval": 0,
    }  # fmt: skip
