"""The annotations for Docker's options and names are checked, and need feature level 3."""

import pytest

from edgek.api import levels
from edgek.api.machinery.decode import admit
from edgek.api.podspec.options import FORMS
from tests.support.apikit import container, deployment, one_refusal, pod, service


def marked(doc, key, value):
    doc["metadata"]["annotations"] = {key: value}
    return doc


@pytest.mark.parametrize("key", FORMS)
def test_the_example_of_each_option_is_valid_and_needs_level_3(key):
    doc = pod(container(name="web"), volumes=[{"name": "data", "emptyDir": {}}])
    admit(marked(doc, key, FORMS[key][1]), create=True)
    assert levels.needed("Pod", doc) == 3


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
    admit(good := marked(service(), key, "my_db, Db.local"), create=True)
    assert levels.needed("Service", good) == 3
    one_refusal(marked(service(), key, "a/b"), f"metadata.annotations[{key}]", "'a/b'")
