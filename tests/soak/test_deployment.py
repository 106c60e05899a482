"""Four institutions on separate hosts follow the operator's guide, from the previous release to strict mode."""

import pytest

from scripts.tooling.deployment.command import missing_requirements
from tests.support.suites import run

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]


def test_the_upgraded_network_completes_the_journey_of_care_while_a_host_is_cut_off() -> None:
    if missing := missing_requirements():
        pytest.skip(f"the deployment needs {', '.join(missing)}")
    run("scripts/deployment")
