import re

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.errors import Invalid

WEB = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}


def test_a_metric_of_pods_is_refused_with_an_autoscaler_that_is_accepted():
    pods = {"metric": {"name": "jobs"}, "target": {"type": "AverageValue", "averageValue": "500m"}}
    spec = {"scaleTargetRef": WEB, "maxReplicas": 3, "metrics": [{"type": "Pods", "pods": pods}]}
    doc = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec}
    doc["metadata"] = {"name": "web", "namespace": "default"}
    with pytest.raises(Invalid) as caught:
        admit(doc, create=True)
    target, sensors, *types = re.findall("`(.*?)`", str(caught.value))
    sensors = sensors.replace("NAME", "jobs").replace("PORT", "80").replace("AVERAGE_VALUE", "500m")
    target = target.replace("KIND", "Deployment").replace("TARGET", "web")
    for type_ in types:
        spec = yaml.safe_load(f"{target}\nmaxReplicas: 3\n{sensors.replace('gauge', type_)}")
        new = {**doc, "apiVersion": "edgek.dev/v1", "kind": "Autoscaler", "spec": spec}
        assert admit(new, create=True)["spec"]["sensors"][0]["metric"][type_]["name"] == "jobs"
    assert len(types) == 2
