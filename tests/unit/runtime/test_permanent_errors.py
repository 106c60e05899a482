"""The applications wait through an outage, but not for a call that can never succeed."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from consilium.applications.claims.workflows import sync
from consilium.applications.devices.workflows import recording
from consilium.applications.prescription.routes import shared
from consilium.formats import strict
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.transient_errors import NATURES, is_permanent_error

PERMANENT_CODES = {code for code in NATURES if is_permanent_error(refused_by_others(code, ""))}


@pytest.mark.parametrize("code", [*sorted(PERMANENT_CODES), "rpc.timeout", "rpc.unreachable"])
async def test_only_an_outage_stops_an_applications_other_work(code):
    refusal, is_outage = Refused(code), code not in PERMANENT_CODES
    assert recording._is_outage(refusal) == is_outage

    sync_result = SimpleNamespace(unread={})
    with pytest.raises(Refused) if is_outage else nullcontext(), sync._recording_failure(b"1", sync_result):
        raise refusal
    assert sync_result.unread == ({} if is_outage else {b"1": refusal})

    with pytest.raises(Refused) if is_outage else nullcontext(), strict.collect():
        await shared.file_in_chart(SimpleNamespace(file=AsyncMock(side_effect=refusal)), [{}])
