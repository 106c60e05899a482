"""A pytest plugin that runs tests on PostgreSQL, with two gateways for each one that `gateway_of` would start.

A load balancer alternates between the two, so a test fails if an application keeps state in one process's memory:

    scripts/test src/consilium/applications/devices/tests/test_routes.py -p tests.support.two_gateways
"""

from __future__ import annotations

import pytest


@pytest.fixture(scope="session", autouse=True)
def _two_gateways_for_every_test(postgresql):
    from tests.cluster.load_balancer import two_gateways_on

    with two_gateways_on(postgresql):
        yield
