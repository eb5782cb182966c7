"""What a project consists of."""

from edgek.api.codec import structure
from edgek.api.stored import project_record
from edgek.cluster.cache.index import Index
from edgek.projects.project import Project


def test_a_project_without_workloads_still_has_its_own_places_and_files():
    record = project_record.ProjectRecord("blog", "/blog", {".env": b"A=1"}, {}, (".env",), {}, {})
    objects = Index()
    objects.put(structure(project_record.document(record)))
    for name in ("blog", "shop"):
        claim = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": f"{name}-data", "namespace": name},
            "spec": {},
        }
        objects.put(structure(claim))
    blog = Project("blog", objects)
    assert [place.name for place in blog.places()] == ["blog-data"]
    assert blog.own_files() == record
    assert Project("shop", objects).own_files() is None
