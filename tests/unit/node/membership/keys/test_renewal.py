"""An interrupted renewal keeps its keys for exactly as long as its transaction could still commit."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.client import RefusedByLedger
from consilium.node.membership.keys.renewal import _RenewalRun


@pytest.mark.parametrize(
    ("code", "is_kept"),
    [
        ("quota.patient_full", True),
        ("keys.not_authorised", True),
        ("records.epoch_ended", False),
        ("erasure.erased", False),
    ],
)
async def test_only_an_obsolete_renewal_is_removed(code, is_kept, monkeypatch):
    monkeypatch.setattr(_RenewalRun, "_is_committed", AsyncMock(return_value=False))
    monkeypatch.setattr(_RenewalRun, "_submit", AsyncMock(side_effect=RefusedByLedger(code)))
    run = _RenewalRun(None, None, None, store := Mock(), None, b"member", Mock())
    with pytest.raises(RefusedByLedger) if is_kept else nullcontext():
        await run.resume(Mock(keys=None))
    assert store.remove.called != is_kept
