"""A pytest plugin that runs tests on PostgreSQL, with two gateways for each one that `gateway_of` would start.

A load balancer alternates between the two, so a test fails if an application keeps state in one process's memory:

    scripts/test src/consilium/applications/supply/tests/test_epcis_rest.py -p tests.two_gateways
"""

from __future__ import annotations

import pytest


@pytest.fixture(scope="session", autouse=True)
def _two_gateways_on_postgresql(postgresql):
    from consilium.testkit.local_cluster import LocalCluster
    from tests.cluster import application_gateway
    from tests.cluster.load_balancer import balanced_endpoint_of, use_postgresql

    create_cluster = LocalCluster.__init__

    def create_on_postgresql(self, *arguments, prepare=lambda cluster: None, **options):
        def prepare_with_databases(cluster):
            use_postgresql(postgresql, cluster)
            prepare(cluster)

        create_cluster(self, *arguments, prepare=prepare_with_databases, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LocalCluster, "__init__", create_on_postgresql)
        patch.setattr(application_gateway, "endpoint_of", balanced_endpoint_of)
        yield
