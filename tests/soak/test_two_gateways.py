"""Every application's routes work on PostgreSQL, behind a load balancer that alternates between two gateways."""

import subprocess
import sys
from pathlib import Path

import pytest

from consilium.appkit import plugins
from consilium.applications.accounts import client as accounts
from consilium.applications.agreements.formats import source
from consilium.contracts.api import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.load_balancer import two_gateways_on

pytestmark = [pytest.mark.cluster, pytest.mark.soak, pytest.mark.timeout(1800)]

PROJECT = Path(__file__).parents[2]
APPLICATIONS = "src/consilium/applications"
ROUTE_TESTS = {
    "claims": f"{APPLICATIONS}/claims/tests/test_routes_x12.py",
    "datasets": f"{APPLICATIONS}/questions/tests/test_routes.py -k dataset",
    "devices": f"{APPLICATIONS}/devices/tests/test_routes.py",
    "directory": f"{APPLICATIONS}/directory/tests/test_story.py",
    "genomes": f"{APPLICATIONS}/genomes/tests/test_cluster.py -k bcftools",
    "messages": f"{APPLICATIONS}/messages/tests/test_cluster.py -k team",
    "prescription": f"{APPLICATIONS}/prescription/tests/test_routes.py",
    "questions": f"{APPLICATIONS}/questions/tests/test_routes.py",
    "recovery": f"{APPLICATIONS}/recovery/tests/test_reception.py",
    "supply": f"{APPLICATIONS}/supply/tests/test_epcis_rest.py",
    "trials": f"{APPLICATIONS}/trials/tests/test_coordinator_routes.py",
    "vaccination": f"{APPLICATIONS}/vaccination/tests/test_routes.py",
    "visit": "tests/cluster/test_story_over_http.py",
}


def test_every_application_with_routes_is_covered():
    applications = {name for name, interface in plugins.routes().items() if interface.routes}
    assert applications == {*ROUTE_TESTS, "agreements"}


@pytest.mark.parametrize("application", ROUTE_TESTS)
def test_the_route_tests_pass(application):
    options = ("-p", "tests.support.running.preloaded", "-p", "tests.support.two_gateways")
    command = [sys.executable, "-m", "pytest", *options, *ROUTE_TESTS[application].split()]
    assert subprocess.run(command, cwd=PROJECT, check=False).returncode == 0


async def test_an_agreement_is_proposed_once_and_signed(postgresql):
    with two_gateways_on(postgresql):
        async with LocalCluster(2) as cluster, gateway_of(cluster, 0) as near, gateway_of(cluster, 1) as far:
            clinic, insurer = [
                await gateway.person(name, "agreements.contract-manager")
                for gateway, name in ((near, "Noor Haddad"), (far, "Ben Okafor"))
            ]
            await accounts.open(cluster.session(1), "CHF", 100_000_00)
            await cluster.wait_level()
            proposal = {
                "text": source.path_of("monthly-visits").read_text(),
                "parties": {
                    "clinic": cluster.session(0).identity.hex(),
                    "insurer": cluster.session(1).identity.hex(),
                },
                "end_ms": cluster.session(0).clock_ms + 90 * DAY_MS,
                "terms": {"price": "40.00"},
                "currency": "CHF",
            }
            path = "/apps/agreements/agreements"
            first, repeated = [await clinic.post(path, proposal, key="propose") for _ in range(2)]
            assert (first.status, repeated.body) == (201, first.body), first.text
            for party in (clinic, insurer):
                await cluster.wait_level()
                signed = await party.post(f"{path}/{first.json['summary']['id']}/sign", key="sign")
                assert signed.status == 200, signed.text
            await cluster.wait_level()
            (agreement,) = (await clinic.get(path)).json
            assert agreement["state"] == "counting"
