"""A gateway without the extra `imaging` starts, and says what to install."""

import sys

import pytest

from consilium.client.operations.records import records
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.shared.gate.every_route_fixtures import complete_gateway


@pytest.mark.integration
@pytest.mark.extended
async def test_the_routes_name_the_missing_extra(database, tmp_path, monkeypatch):
    for name in list(sys.modules):
        if name.startswith(("consilium.gateway.protocols.dicomweb.", "consilium.formats.dicom.")):
            monkeypatch.delitem(sys.modules, name)
            package, _, module = name.rpartition(".")
            monkeypatch.delattr(sys.modules[package], module)
    monkeypatch.setitem(sys.modules, "pydicom", None)
    tokens, lee = {}, wallet_of("lee")
    async with complete_gateway(database, tmp_path, tokens) as (_, http, care):
        await records.enrol(care.north, "practitioner", lee)
        await care.tick()
        tokens["lee"] = FhirRequester(care.session(lee))
        async with http.get("/dicomweb/studies/1.2", headers={"Authorization": "Bearer lee"}) as response:
            assert response.status == 501
            assert "pip install '.[imaging]'" in await response.text()
