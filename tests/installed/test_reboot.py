"""A reboot by systemd gives each service its grace period, and starts the services in order."""

import time

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

STOP_S = 95  # longer than systemd waits for a unit by default
COMPOSE = f"""
name: shop
x-service: &service
  image: localhost/edgek-hello:1
  restart: unless-stopped
  volumes: [journal:/journal]
services:
  db:
    <<: *service
    stop_grace_period: 2m
    healthcheck: {{test: "test -e /dev/shm/open", interval: 1s, start_period: 60s}}
    entrypoint:
      - sh
      - -c
      - trap 'sleep {STOP_S}; echo db closes >> /journal/lines; exit' TERM; sleep 8;
        echo db opens >> /journal/lines; touch /dev/shm/open; sleep 9999 & wait
  app:
    <<: *service
    stop_signal: SIGINT
    depends_on: {{db: {{condition: service_healthy}}}}
    entrypoint:
      - sh
      - -c
      - trap 'sleep 3; echo app ends >> /journal/lines; exit' INT;
        echo app starts >> /journal/lines; sleep 9999 & wait
volumes: {{journal: {{}}}}
"""
START, STOP = ["db opens", "app starts"], ["app ends", "db closes"]


def lines(host: Host) -> list[str]:
    return host.attempt("edgek volume cat -n shop journal:lines").stdout.splitlines()


def test_services_stop_in_their_own_time_and_start_in_order(boot):
    host = boot("reboot")
    environments.install(host, "--sample")
    host.run("mkdir /srv/shop; cd /srv/shop; cat > compose.yaml; edgek apply -f .", COMPOSE)
    until(lambda: lines(host) == START, "the first start", PATIENCE_S)

    host.attempt("systemctl poweroff")
    time.sleep(STOP_S / 2)  # One wait for the shutdown would be too short.
    host.reboot()

    until(lambda: lines(host).count("app starts") > 1, "the second start", PATIENCE_S)
    host.settle()
    assert lines(host) == [*START, *STOP, *START]
