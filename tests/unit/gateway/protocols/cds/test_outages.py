"""If the chart cannot be checked, the response is a card and not an error, which a client might not show."""

from unittest import mock

import pytest

from consilium.client.operations.records import records
from consilium.formats.decision_support import checks
from consilium.gateway.protocols.smart.patients import Patients
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from tests.unit.formats.decision_support.examples import order
from tests.unit.gateway.shared.gate.every_route_fixtures import complete_gateway

pytestmark = pytest.mark.integration


async def test_each_decision_support_failure_returns_a_warning_card_instead_of_an_error(database, tmp_path):
    tokens, lee, ada = {}, wallet_of("lee"), wallet_of("ada")
    async with complete_gateway(database, tmp_path, tokens) as (_, http, care):
        await records.enrol(care.north, "practitioner", lee)
        await records.enrol(care.north, "patient", ada)
        await care.tick()
        tokens["lee"] = FhirRequester(care.session(lee))
        bundle = {"resourceType": "Bundle", "entry": [{"resource": order("Amoxicillin")}]}
        context = {"patientId": ada.identity.hex(), "draftOrders": bundle}
        call = {"hook": "order-sign", "hookInstance": "1", "context": context}

        async def detail():
            headers = {"Authorization": "Bearer lee"}
            async with http.post("/cds-services/order-sign", json=call, headers=headers) as response:
                cards = (await response.json())["cards"]
            (card,) = (
                card
                for card in cards
                if card["extension"]["consilium.card"].get("coverage") != "standing-limit"
            )
            assert (card["indicator"], card["source"]["topic"]["code"]) == ("warning", "not-checked")
            return card["detail"]

        with mock.patch.object(Patients, "find", side_effect=Refused("rpc.unreachable")):
            assert "rpc.unreachable" in await detail()
        for error, text in (
            (Refused("gateway.unreachable"), "gateway.unreachable"),
            (TimeoutError(), "still being opened"),
        ):
            with mock.patch.object(PendingWrites, "open", side_effect=error):
                assert text in await detail()
        with mock.patch.object(
            PendingWrites, "open", return_value=OpenChart(ada.identity, [], 0, is_incomplete=True)
        ):
            assert "could not be retrieved" in await detail()
            with mock.patch.object(checks, "check_orders", side_effect=KeyError):
                assert "The rules failed" in await detail()
