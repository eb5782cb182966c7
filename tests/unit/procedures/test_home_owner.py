"""The plan of a home says if its files will belong to root."""

from edgek.procedures.homes import home


def plan_text(owner, first_missing, former="pi"):
    found = {"path": "/srv/my blog", "firstMissing": first_missing, "owner": owner, "absent": []}
    found["files"] = {".env": "new", "compose.yaml": "same"}
    return "\n".join(home._folder_lines("attic", found, former))


def test_the_plan_names_the_owner_that_root_replaces():
    assert "\nThey belong to root, and not to pi, until you chown" in plan_text("root", "/srv")
    assert "\nThey belong to root, until you chown" in plan_text("root", "", former="")
    assert "root" not in plan_text("pi", "/srv")
