"""An RPC error that one item causes does not stop the other items."""

import asyncio

import pytest

from consilium.applications.claims.cli.batches import ItemOutcome, run_each
from consilium.applications.claims.workflows.members import is_server_failure
from consilium.ledger.api import Refused


@pytest.mark.parametrize(
    ("code", "stops_batch"),
    [("rpc.request_too_large", False), ("rpc.invalid_params", False), ("rpc.unreachable", True)],
)
def test_only_an_outage_stops_a_batch(code: str, stops_batch: bool) -> None:
    refusal = Refused(code, "The call failed.")

    async def process(label: str) -> ItemOutcome:
        if label == "first":
            raise refusal
        return ItemOutcome(label, "submitted", {})

    outcomes = asyncio.run(run_each(["first", "second"], process, str, lambda _: "one group"))
    assert [outcome.refusal for outcome in outcomes] == [refusal, refusal if stops_batch else None]
    assert is_server_failure(refusal) == stops_batch
