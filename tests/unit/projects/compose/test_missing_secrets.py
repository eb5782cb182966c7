"""A secret without a value stops only the commands that would use it."""

import pytest

from tests.unit.projects.compose.loaded import errors, project

TEXT = """
services:
  web: {image: web}
  mailer: {image: mailer, secrets: [key], %s}
  front: {image: front, depends_on: [mailer]}
secrets: {key: {%s}}
"""
pytestmark = pytest.mark.parametrize("source", ["environment: MAIL_KEY", "file: ./MAIL_KEY"])


@pytest.mark.parametrize("options", [{"services": ["web"]}, {"needs_values": False}])
def test_other_services_and_a_removal_go_on(source, options):
    assert "web" in project(TEXT % ("", source), **options).doc["services"]


@pytest.mark.parametrize(
    ("named", "more"),
    [([], ""), (["mailer"], ""), (["front"], ""), (["web"], "network_mode: 'service:web'")],
)
def test_whatever_would_start_its_user_is_refused(source, named, more):
    assert "MAIL_KEY" in errors(TEXT % (more, source), services=named)


def test_without_its_dependencies_a_service_needs_only_its_own(source):
    text = TEXT % ("", source)
    assert "front" in project(text, services=["front"], no_deps=True).doc["services"]
    assert "MAIL_KEY" in errors(text, services=["mailer"], no_deps=True)
    assert "MAIL_KEY" in errors(text, no_deps=True)
