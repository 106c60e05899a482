"""What payers publish of their authorisations follows from the ledger, for whoever works it out."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import AsyncIterator, Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from consilium.applications.claims import contract
from consilium.applications.claims.model.figures import Figures, differing, figures, to_csv, to_json
from consilium.applications.claims.tests.cases import answering, appealing, submitting
from consilium.client.session import Session
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import some
from consilium.testkit.memory.cluster import MemoryCluster
from consilium.testkit.memory.network import code_of

HOUR_S, DAY_S = 3_600, 86_400
DECEMBER_MS = 1_701_428_400_000
"""1 December 2023, at 11 o'clock."""


class Year:
    """A clinic asks a payer for authorisations in December, and the year ends."""

    def __init__(self, network: MemoryCluster) -> None:
        self.network = network
        self.clinic, self.payer, self.other = (network.session(number) for number in range(3))

    async def ask(self, *names: str, use: contract.Use = "standard", payer: Session | None = None) -> None:
        to: Any = SimpleNamespace(id=(payer or self.payer).identity)
        for name in names:
            await self.act(self.clinic, submitting(name, to, use=use, lines=[]))

    async def act(self, who: Session, body: Any) -> None:
        if isinstance(body, contract.Submit):
            body = replace(body, claim=contract.claim_of(who.wallet.point, body.name))
        await who.act(f"claims.{type(body).__name__.lower()}", body)

    def claim(self, name: str) -> bytes:
        """The id of what the clinic sent under a name."""
        return contract.claim_of(self.clinic.wallet.point, some(name))

    async def answer(self, outcome: contract.Outcome, *names: str) -> None:
        for name in names:
            await self.act(self.payer, replace(answering(outcome, name), claim=self.claim(name)))

    async def wait(self, seconds: int) -> None:
        await self.network.pass_time(seconds=seconds)


@pytest.fixture
async def year() -> AsyncIterator[Year]:
    async with MemoryCluster(3, begins_ms=DECEMBER_MS) as network:
        year = Year(network)
        await year.ask("quick", "denied", "won", "slow", "late", "silent", "broken", "not meant")
        await year.ask("urgent", "urgent and silent", use="urgent")
        await year.ask("a claim", use="claim")
        await year.ask("another payer's", payer=year.other)
        to_clinic: Any = SimpleNamespace(id=year.clinic.identity)
        await year.act(year.payer, submitting("the payer's own staff", to_clinic, use="standard", lines=[]))
        await year.wait(2 * HOUR_S)
        await year.answer("granted", "quick", "a claim")
        await year.answer("denied", "denied", "won", "urgent")
        await year.answer("pended", "slow")
        await year.answer("failed", "broken")
        await year.act(year.clinic, contract.Void(year.claim("not meant")))
        await year.wait(4 * DAY_S)
        await year.answer("granted", "slow")
        await year.act(year.clinic, replace(appealing("won"), claim=year.claim("won")))
        await year.wait(4 * DAY_S)
        await year.answer("granted", "late")
        await year.wait(22 * DAY_S)
        await year.ask("in time", use="standard")
        await year.wait(2 * DAY_S)
        await year.ask("next year's")
        await year.answer("granted", "won", "next year's")
        yield year


def counts(found: Figures, kind: str) -> dict[str, int]:
    return {row.figure: row.count for row in found.rows if row.requests == kind and row.count}


async def test_the_metrics_count_every_request_including_unanswered_ones(year: Year) -> None:
    found = await figures(year.other, year.payer.identity, 2023)
    assert counts(found, "standard") == {
        "approved": 3,
        "denied": 2,
        "denied, and approved after an appeal": 1,
        "approved after the payer took more time": 1,
        "answered when the time was over": 1,
        "not answered, and the time is over": 1,
        "not answered yet": 1,
        "could not be processed": 1,
        "taken back before an answer": 1,
        "average time to an answer": 5,
        "median time to an answer": 5,
    }
    assert counts(found, "urgent") == {
        "denied": 1,
        "not answered, and the time is over": 1,
        "average time to an answer": 1,
        "median time to an answer": 1,
    }
    rows = {(row.requests, row.figure): row for row in found.rows}
    assert {row.of for row in found.rows if row.requests == "standard"} == {9}
    assert str(rows["standard", "approved"].percent) == "33.3"
    assert str(rows["all", "approved after the payer took more time"].percent) == "9.1"
    times = {one: rows["standard", f"{one} time to an answer"].hours for one in ("median", "average")}
    assert {name: round(float(hours or 0)) for name, hours in times.items()} == {"median": 2, "average": 60}
    assert {row.rule for row in found.rows} == {"", *(f"(c)({number})" for number in range(2, 10))}


async def test_any_member_can_reproduce_the_metrics_and_detect_changes(year: Year) -> None:
    found = await figures(year.payer, year.payer.identity, 2023)
    await year.wait(30 * DAY_S)  # and the clinic hears no more
    assert await figures(year.clinic, year.payer.identity, 2023) != found
    assert await figures(year.clinic, year.payer.identity, 2023, found.last) == found
    for raw in (to_csv(found), to_json(found)):
        assert await differing(year.clinic, raw) == []
        better = raw.replace(b"standard,denied,2", b"standard,denied,1").replace(
            b'"denied",\n   "count": 2', b'"denied",\n   "count": 1'
        )
        assert await differing(year.clinic, better) == ["standard, denied: count is 1, and should be 2"]
    kept_back = b"\r\n".join(
        line for line in to_csv(found).split(b"\r\n") if b"not answered, and" not in line
    )
    assert len(await differing(year.clinic, kept_back)) == 3


async def test_csv_cells_cannot_be_misread_as_formulas_or_numbers(year: Year) -> None:
    found = await figures(year.payer, year.payer.identity, 2023)
    rows = list(csv.DictReader(io.StringIO(to_csv(found).decode())))
    assert len(rows) == len(found.rows) == len(json.loads(to_json(found))["figures"])
    assert all(
        not value.startswith(("=", "+", "-", "@", "\t", "\r")) for row in rows for value in row.values()
    )
    assert rows[0]["payer"].endswith(year.payer.identity.hex())
    assert not rows[0]["payer"][0].isdigit()


async def test_unavailable_years_and_invalid_files_are_rejected(year: Year) -> None:
    payer = year.payer.identity
    assert await code_of(figures(year.payer, payer, 2031)) == "claims.year_unknown"
    assert await code_of(figures(year.payer, payer, 2023, 10**6)) == "claims.year_unknown"
    assert await code_of(figures(year.payer, bytes(16), 2023)) == "identity.unknown"
    none: Sequence[bytes] = (
        b"",
        b"a,b\r\n1,2\r\n",
        b"{}",
        b"\xff\xfe",
        b'{"figures": 5}',
        b'{"figures": [3]}',
    )
    for raw in none:
        with pytest.raises(Refused) as refused:
            await differing(year.payer, raw)
        assert refused.value.code == "claims.bad_figures", raw


async def test_a_payer_without_requests_has_zero_counts_and_no_percentages(year: Year) -> None:
    found = await figures(year.other, year.clinic.identity, 2024)
    assert {(row.count, row.of, row.percent, row.hours) for row in found.rows} == {(0, 0, None, None)}
