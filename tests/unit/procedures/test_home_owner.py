"""The plan of a home says if its files will belong to root."""

from edgek.procedures.homes import home


def plan_text(owner, first_missing, former="pi"):
    found = {"path": "/srv/my blog", "firstMissing": first_missing, "owner": owner, "absent": []}
    found["files"] = {".env": "new", "compose.yaml": "same"}
    return "\n".join(home._folder_lines("attic", found, former))


def test_only_what_root_makes_is_handed_over_and_never_the_data():
    assert plan_text("root", "/srv").endswith("USER: /srv '/srv/my blog' '/srv/my blog/.env'")
    assert plan_text("root", "").endswith("chown -h USER: '/srv/my blog/.env'")
    assert "chown" not in plan_text("pi", "/srv")


def test_files_that_had_no_other_owner_need_no_step():
    assert plan_text("root", "/srv", former="").endswith("\nThey belong to root.")
