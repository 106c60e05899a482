"""Who asks: what a header may have in place of a token."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from consilium.gateway.app.dev_auth import DevAuthenticator
from consilium.gateway.protocols.rest.authentication import TOKEN_CHARS_MAX, authenticate_request
from consilium.gateway.shared.core.purpose import for_purpose
from consilium.ledger.errors import Refused
from tests.unit.gateway.endpoints import TOKEN, FakeAskers


@pytest.mark.parametrize(
    "header",
    [
        "",
        "Bearer",
        "Bearer  ",
        f"Basic {TOKEN}",
        "Bearer wrong",
        "Bearer t\xf6ken",
        "Bearer t\udcf6ken",  # a byte that is no UTF-8, as aiohttp hands it on
        "Bearer " + "a" * (TOKEN_CHARS_MAX + 1),
    ],
)
async def test_a_request_without_a_valid_token_is_unauthorised(header):
    askers = DevAuthenticator(FakeAskers().one, TOKEN)
    with pytest.raises(Refused) as refused:
        await authenticate_request(SimpleNamespace(headers={"Authorization": header}), askers)
    assert refused.value.code == "gateway.unauthorised"


def test_a_request_may_state_only_a_registered_or_emergency_purpose():
    asker = replace(FakeAskers().one, purposes=("TREAT", "HPAYMT"))
    for stated, purpose in ((None, "TREAT"), ("HPAYMT", "HPAYMT"), (" BTG ", "BTG")):
        assert for_purpose(asker, stated).purpose == purpose
    with pytest.raises(Refused) as refused:
        for_purpose(asker, "HMARKT")
    assert "may state TREAT, HPAYMT, BTG" in refused.value.detail
