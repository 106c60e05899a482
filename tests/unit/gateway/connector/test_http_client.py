"""The limit on HTTP 500 responses holds whatever other failures come between them."""

import pytest

from consilium.gateway.connector.http_client import FAILS_MAX, InternalServerError, ServerBusy, SourceClient
from consilium.ledger.errors import Refused


async def test_an_outage_does_not_disable_the_limit_on_server_errors(monkeypatch):
    failures = [ServerBusy("503", 0)] * FAILS_MAX + [InternalServerError("500")] * (FAILS_MAX + 1)

    async def fail(*_):
        raise failures.pop(0)

    client = SourceClient(None, None)
    monkeypatch.setattr(client, "_once", fail)
    with pytest.raises(Refused, match=r"following\.bad_answer"):
        async with client.opened("Patient"):
            pass
    assert len(failures) == 1
