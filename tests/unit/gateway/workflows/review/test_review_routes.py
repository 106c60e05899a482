"""A patient's denial of a reviewer withholds that patient's items in the review queue."""

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.review.routes import WITHHELD_MESSAGE, ReviewRoutes
from consilium.ingest.review.items import State
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.workflows.review.review_service_fixtures import (
    INES,
    NORA,
    office,  # noqa: F401 (fixture)
)
from tests.unit.ingest.queue.pipeline_fixtures import (
    database_setting,  # noqa: F401 (fixtures)
    opened,  # noqa: F401 (fixtures)
)
from tests.unit.ingest.readers.hl7v2.messages import message

pytestmark = pytest.mark.integration


async def test_a_denied_reviewer_neither_reads_nor_decides_the_patients_items(office):  # noqa: F811
    hospital, care = office.hospital, office.hospital.care
    await office.send(message("MFN^M02", "MFI|before the admission", person=NORA))
    nora = await office.admit(NORA)
    for person in (NORA, INES):
        await office.send(message("MFN^M02", "MFI|after the admission", person=person))
    reviewers = {name: wallet_of(name) for name in ("lee", "kim")}
    for one in reviewers.values():
        await records.enrol(care.north, "practitioner", one)
    until_ms = care.node.clock.now_ms() + 86_400_000
    denial = Provision(0, "deny", [reviewers["lee"].identity], None, None, 0, until_ms, False)
    wallet = office.wallets.open(office.wallets.of_account(nora), lambda: "")
    await consent.grant_provisions(care.session(wallet), [denial])
    await care.tick()

    class Tokens:
        async def asker(self, token):
            return FhirRequester(care.session(reviewers[token]))

    allowed = [one.identity.hex() for one in reviewers.values()]
    routes = ReviewRoutes(Tokens(), allowed, care.north, hospital.database, hospital.road, None).routes()
    async with TestClient(TestServer(application(routes, gate=Gate(LedgerLimits(care.north))))) as http:

        async def ask(who, path="", body=None):
            headers = {"Authorization": f"Bearer {who}"}
            method = "POST" if body else "GET"
            async with http.request(method, f"/staff/review{path}", headers=headers, json=body) as response:
                return response.status, await response.json()

        for who, statuses in (("lee", [403, 403, 200]), ("kim", [200, 200, 200])):
            assert [(await ask(who, f"/{number}"))[0] for number in (1, 2, 3)] == statuses
            listed = (await ask(who))[1]["items"]
            assert [one["message"] == WITHHELD_MESSAGE for one in listed] == [one == 403 for one in statuses]
            assert (nora.hex() in str(listed)) is (who == "kim")
        groups = (await ask("kim", "?order=harm"))[1]["items"]
        assert [(group["id"], group["count"], group["repeats"]) for group in groups] == [(1, 3, [2, 3])]
        (withheld_group,) = (await ask("lee", "?order=harm"))[1]["items"]
        assert (withheld_group["message"], withheld_group["cause"]) == (WITHHELD_MESSAGE, "")
        discard = {"action": "discard", "reason": "It is a duplicate."}
        assert (await ask("lee", "/1", discard))[0] == 403
        assert office.queue.get(1).state is State.OPEN
        assert (await ask("kim", "/1", discard))[0] == 200
