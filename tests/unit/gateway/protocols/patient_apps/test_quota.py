"""An application's reads count against the patient's quota, so their cost must not grow with the chart."""

import pytest

from consilium.client.operations.charts import access
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.contracts.network import quotas
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.patient_apps.gateway import add_records, record

pytestmark = [
    pytest.mark.integration,
    pytest.mark.parametrize("database_url", ["sqlite"], indirect=True),
    pytest.mark.extended,
]

PROCEDURES = {f"procedure-{number}" for number in range(40)}


async def used_bytes(care):
    await care.tick()
    return (await care.north.state(quotas.ADDED, care.petra.identity)).bytes


@pytest.fixture
async def long_chart(gateway):
    general = [record("Procedure", text) for text in PROCEDURES]
    await add_records(gateway.care, [*general, record("Procedure", "hiv-test", class_code=HIV)])


@pytest.mark.usefixtures("long_chart")
async def test_reading_a_chart_with_many_records_uses_under_300_bytes_of_ledger_quota(gateway):
    tokens = await gateway.tokens(classes=(GENERAL,))
    before = await used_bytes(gateway.care)
    assert set(await gateway.found(tokens, "Procedure")) == {*PROCEDURES, "suture"}
    assert 0 < await used_bytes(gateway.care) - before < 300


@pytest.mark.usefixtures("long_chart")
async def test_records_are_requested_by_id_if_their_compartment_is_too_large_for_one_response(
    gateway, monkeypatch
):
    collect = access.collect

    async def limited(session, asked, *custodians, **options):
        if asked.decision.verdicts[0].records is None:
            raise Refused("custodian.release_too_large")
        return await collect(session, asked, *custodians, **options)

    monkeypatch.setattr(access, "collect", limited)
    assert set(await gateway.found(await gateway.tokens(), "Procedure")) == {*PROCEDURES, "suture"}


async def test_a_full_quota_is_reported_as_a_rate_limit(gateway, monkeypatch):
    tokens = await gateway.tokens()
    for divisor in ("GUEST_DIVISOR", "GUEST_RESERVE_DIVISOR"):
        monkeypatch.setattr(quotas, divisor, quotas.DEFAULTS.patient_bytes)
    status, outcome = await gateway.request(tokens, f"Patient/{gateway.patient}")
    assert (status, "used up its part" in str(outcome)) == (429, True)
