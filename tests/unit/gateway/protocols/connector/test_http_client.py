"""The limit on HTTP 500 responses holds whatever other failures come between them."""

import pytest

from consilium.gateway.protocols.connector.http_client import (
    FAILS_MAX,
    InternalServerError,
    ServerBusy,
    SourceClient,
)
from consilium.ledger.errors import Refused


async def test_retries_of_status_500_are_limited_even_after_an_outage(monkeypatch):
    failures = [ServerBusy("503", 0)] * FAILS_MAX + [InternalServerError("500")] * (FAILS_MAX + 1)

    async def fail(*_):
        raise failures.pop(0)

    client = SourceClient(None, None)
    monkeypatch.setattr(client, "_get_once", fail)
    with pytest.raises(Refused, match=r"following\.bad_answer"):
        async with client.stream("Patient"):
            pass
    assert len(failures) == 1
