"""Staff act with an application in the name of their institution; programs and strangers do not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit.staff_actions import Act, Desk
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.staff import actions
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network, staff

pytestmark = pytest.mark.integration

DATABASE = object()


class Asked(msgspec.Struct, forbid_unknown_fields=True):
    count: int


async def add(desk: Desk, asked: Asked) -> dict[str, Any]:
    assert desk.database is DATABASE
    return {"count": asked.count + 1, "who": desk.person.hex(), "at": desk.session.identity.hex()}


@pytest.mark.parametrize(
    ("token", "body", "status"),
    [
        pytest.param("dora", {"count": 1}, 200, id="staff"),
        pytest.param("robot", {"count": 1}, 403, id="a program"),
        pytest.param("eve", {"count": 1}, 401, id="a stranger"),
        pytest.param("dora", {"count": "1"}, 400, id="something else"),
    ],
)
async def test_only_authenticated_staff_can_run_an_action_with_a_valid_body(
    token: str, body: Any, status: int, tmp_path: Path
) -> None:
    async with network() as care:
        dora = await staff(care.south, "dora")

        class Askers:
            async def asker(self, token: str) -> FhirRequester:
                if token == "eve":
                    raise Refused("gateway.unauthorised")
                session = type(care.south)(care.rpc, care.harness.genesis, dora)
                return FhirRequester(session, automated=token == "robot")

        routes = actions.routes(
            Askers(), care.south, tmp_path, {"visits": {"add": Act(Asked, add)}}, DATABASE
        )
        async with TestClient(TestServer(application(routes))) as http:
            headers = {"Authorization": f"Bearer {token}"}
            async with http.post("/staff/desk/visits/add", headers=headers, json=body) as answer:
                assert answer.status == status
                if status == 200:
                    expected = {"count": 2, "who": dora.identity.hex(), "at": care.south.identity.hex()}
                    assert await answer.json() == expected
