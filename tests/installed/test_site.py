"""The site of real applications runs under Docker, and its visitor notices what goes wrong.

test_restore_points.py makes the same checks under edgek.
"""

import pytest

from tests.installed.harness import site_checks
from tests.installed.harness.site_checks import DOCKER
from tests.installed.harness.visited_site import site

__all__ = ["site"]

pytestmark = pytest.mark.long


def test_the_visitor_sees_outages_and_losses(site):
    site.up(docker=True)
    site_checks.check_a_reboot(site)
    site_checks.check_deleted_data(site, DOCKER)
    site_checks.check_a_damaging_miniflux(site, DOCKER)
    site_checks.check_a_damaging_transmission(site, DOCKER)
    site_checks.check_the_names_asked(site)
