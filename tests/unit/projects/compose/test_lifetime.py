"""What `restart` and `healthcheck` become."""

import pytest

from tests.support.objects.compose import web


@pytest.mark.parametrize(
    ("keys", "rule"),
    [
        ("init: false", "unset"),
        ("restart: 'no'", "no"),
        ("restart: unless-stopped", "always"),
        ("restart: 'on-failure:3'", "on-failure:3"),
        ("restart: 'on-failure:0'", "on-failure"),
        ("restart: always, deploy: {restart_policy: {condition: none}}", "no"),
        ("deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}", "on-failure:2"),
        ("deploy: {restart_policy: {condition: any, max_attempts: 2}}", "always"),
    ],
)
def test_restart(keys, rule):
    result = web(keys)
    assert (result.notes()["edgek.dev/restart"], result.warnings) == (f"web={rule}", [])


def test_an_awaited_service_is_retried_as_often_as_it_says():
    waits = "  app: {image: a, depends_on: {web: {condition: service_completed_successfully}}}"
    result = web("restart: 'on-failure:2'", waits)
    spec = result.spec(f"Job/{result.named('Job')[0]}")
    assert (spec["backoffLimit"], spec["template"]["spec"]["restartPolicy"]) == (2, "Never")


@pytest.mark.parametrize(
    ("check", "entry"),
    [
        ("{}", "web=0:0:0:0:0"),
        ("{interval: 500ms, retries: 9, start_period: 1m}", "web=1:0:9:60:0"),
        ("{disable: true}", None),
        ("{test: [NONE]}", None),
    ],
)
def test_the_images_check_is_used_unless_it_is_switched_off(check, entry):
    assert web(f"healthcheck: {check}").notes().get("edgek.dev/healthcheck") == entry
