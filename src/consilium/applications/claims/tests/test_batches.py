"""Of many things each counts or is refused by itself, and what is about one patient goes in order."""

from __future__ import annotations

import asyncio

import pytest

from consilium.appkit.cli.output import ExitStatus
from consilium.applications.claims.cli import batches
from consilium.applications.claims.cli.batches import ItemOutcome
from consilium.ledger.errors import Refused


async def test_items_with_the_same_key_run_in_sequence() -> None:
    begun: list[str] = []

    async def act(name: str) -> ItemOutcome:
        begun.append(name)
        await asyncio.sleep(0)
        assert begun[-1][0] != name[0] or begun[-1] == name
        return ItemOutcome(name, f"{name}: done", {"name": name})

    done = await batches.run_each(["a1", "b1", "a2", "b2"], act, str, lambda name: name[0])
    assert [one.called for one in done] == ["a1", "b1", "a2", "b2"]
    assert begun == ["a1", "b1", "a2", "b2"]


async def test_remaining_items_are_skipped_after_an_rpc_failure() -> None:
    tried = []

    async def act(name: str) -> ItemOutcome:
        tried.append(name)
        if name == "second":
            raise Refused("rpc.unreachable", "nobody there")
        return ItemOutcome(name, "done", {"name": name})

    done = await batches.run_each(["first", "second", "third"], act, str, lambda _: None)
    assert tried == ["first", "second"]
    answer = batches.answer(done, "claims")
    assert answer.status is ExitStatus.REFUSED
    assert [one.get("error", {}).get("code") for one in answer.value] == [None, *["rpc.unreachable"] * 2]


def test_a_single_failed_item_raises_its_error_with_the_line_number() -> None:
    refusal = Refused("claims.not_covered", "it covers another person")
    with pytest.raises(Refused, match="line 7: it covers another person"):
        batches.answer([ItemOutcome("1", "", {}, 7, refusal)], "claims")
