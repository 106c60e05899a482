"""What tests of the FHIR endpoint share: an endpoint, and what real systems export."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from consilium.gateway.shared.charts.chart import OpenChart
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import FakeCharts, FhirEndpoint, chart_of, served


@pytest.fixture
async def fhir_endpoint() -> AsyncIterator[FhirEndpoint]:
    """An endpoint with one chart of the project's own making."""
    async with served(FakeCharts([chart_of(generate_bundle(7, 60))])) as endpoint:
        yield endpoint


@pytest.fixture(scope="session")
def synthea_chart(test_data: Path) -> OpenChart:
    """The smallest chart that Synthea made."""
    files = sorted((test_data / "synthea").glob("*.json"), key=lambda path: path.stat().st_size)
    if not files:
        pytest.skip(f"no charts in {test_data / 'synthea'}")
    return chart_of(files[0].read_bytes())
