"""`consilium datasets` by itself, as hospitals and universities type it. The walk is in `test_cluster`."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli import inputs, signing
from consilium.applications.datasets import client
from consilium.applications.datasets.cli.commands import app as commands
from consilium.applications.datasets.tests.market import ASKED, OFFERED, Market, fund
from consilium.applications.datasets.tests.views_fixtures import VIEW, result
from consilium.applications.datasets.tests.visas_fixtures import ISSUER, PUBLIC, token
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

OFFER, ORDER = bytes(range(16)), bytes(range(16, 32))
SOUTH = wallet_of("institution 1").identity.hex()
Act = Callable[[Market], Awaitable[object]]


class Seller(MemoryNode):
    """The hospital's node."""

    def typed(self, command: str, *arguments: str, status: int = 0) -> Any:
        return self.run(import_module(commands.lazy_modules[command]).app, command, *arguments, status=status)


class Buyer(Seller):
    """The university's node."""

    def institution(self) -> Wallet:
        return wallet_of("institution 1")


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    for module in (signing, inputs):  # the network in memory has a clock of its own
        monkeypatch.setattr(module, "wall_ms", lambda: START_MS)
    now_s = START_MS // 1000
    Path("offer.json").write_text(json.dumps(OFFERED))
    Path("request.json").write_text(json.dumps({**ASKED, "ethics_approval": True}))
    Path("passport.txt").write_text(token(asserted=now_s, exp=now_s + 30 * 86_400))
    Path("issuers.json").write_text(json.dumps({"issuers": [{"issuer": ISSUER, "keys": PUBLIC}]}))


def after(*acts: Act, kind: type[Seller] = Seller) -> Seller:
    """A network with dollars, in which this happened before the command."""

    async def prepare(care: MemoryNetwork) -> None:
        await fund(care)
        there = Market(care)
        for act in acts:
            await act(there)

    return kind(prepare)


async def offered(there: Market) -> None:
    there.known = await there.offer(OFFER)  # type: ignore[attr-defined]


async def ordered(there: Market) -> None:
    await offered(there)
    await there.order(there.known, identifier=ORDER)  # type: ignore[attr-defined]


async def unsure(there: Market) -> None:
    await offered(there)
    await there.order(there.known, identifier=ORDER, topics=["crime"])  # type: ignore[attr-defined]


async def delivered(there: Market) -> None:
    for _ in range(3):
        await there.person()
    await ordered(there)
    await client.deliver(there.hospital, ORDER, there.rows())


def test_an_offer_can_be_created_listed_and_shown() -> None:
    made = after().typed("offer", "offer.json", "--until", "90d")
    assert made["until_ms"] >= START_MS + 90 * DAY_MS
    (listed,) = after(offered).typed("offers")
    shown = after(offered).typed("show", OFFER.hex())
    assert listed == shown
    assert (shown["title"], shown["price_written"], shown["fields"]) == (
        OFFERED["title"],
        "1000.00 USD",
        OFFERED["fields"],
    )


def test_the_ask_command_reports_the_code_that_denies_a_request() -> None:
    node = after(offered)
    assert node.typed("ask", OFFER.hex(), "request.json")["verdict"] == "yes"
    Path("other.json").write_text(json.dumps({**ASKED, "purpose": "ancestry"}))
    assert node.typed("ask", OFFER.hex(), "other.json") == {
        "verdict": "no",
        "code": "HMB",
        "why": "",
        "duties": [],
    }
    Path("none.json").write_text('{"country": "DE"}')
    told = node.typed("ask", OFFER.hex(), "none.json", status=1)
    assert told["error"]["code"] == "datasets.bad_request"


def test_check_verifies_visas_and_writes_an_attestation() -> None:
    (visa,) = after().typed("visas", "passport.txt", "--issuers", "issuers.json")["visas"]
    assert visa["verdict"] == "counts"
    given = (
        "passport.txt",
        "request.json",
        "--for",
        SOUTH,
        "--issuers",
        "issuers.json",
        "--out",
        "word.json",
    )
    assert after(offered).typed("check", OFFER.hex(), *given)["met"] == ["IRB"]
    assert json.loads(Path("word.json").read_text())["offer"] == OFFER.hex()
    Path("word.json").unlink()
    Path("ancestry.json").write_text(json.dumps({**ASKED, "purpose": "ancestry"}))
    useless = after(offered).typed("check", OFFER.hex(), given[0], "ancestry.json", *given[2:], status=1)
    assert (useless["error"]["code"], Path("word.json").exists()) == ("datasets.forbidden", False)
    Path("old.txt").write_text(token(asserted=1, exp=START_MS // 1000))
    told = after(offered).typed("check", OFFER.hex(), "old.txt", *given[1:-1], "other.json", status=1)
    assert (told["error"]["code"], "expired" in told["error"]["detail"]) == ("datasets.not_met", True)


def test_an_attestation_places_an_order_and_can_be_renewed() -> None:
    there = (
        *("passport.txt", "request.json", "--for", SOUTH, "--issuers", "issuers.json"),
        "--out",
        "word.json",
    )
    after(offered).typed("check", OFFER.hex(), *there)
    said = json.loads(Path("word.json").read_text())
    node = after(offered, kind=Buyer)
    placed = node.typed("order", "word.json", "request.json")
    assert (placed["order"], placed["state"]) == (said["order"], "open")
    Path("word.json").unlink()
    after(ordered).typed("check", OFFER.hex(), *there, "--renew", ORDER.hex())
    assert after(ordered, kind=Buyer).typed("renew", "word.json")["order"] == ORDER.hex()


def test_orders_lists_an_order_for_both_provider_and_buyer() -> None:
    (own,) = after(delivered).typed("orders")
    (theirs,) = after(delivered, kind=Buyer).typed("orders")
    assert (own["order"], own["state"], own["people"]) == (ORDER.hex(), "delivered", 3)
    assert theirs["order"] == own["order"]


def test_the_decide_command_applies_only_to_orders_that_need_manual_review() -> None:
    assert after(unsure).typed("decide", ORDER.hex(), "--no")["allow"] is False
    assert after(unsure).typed("decide", ORDER.hex(), "--yes")["allow"] is True
    refused = after(ordered).typed("decide", ORDER.hex(), "--yes", status=1)
    assert refused["error"]["code"] == "datasets.not_possible"


@pytest.mark.integration
def test_the_buyer_can_dispute_rate_and_claim_a_refund() -> None:
    assert after(delivered, kind=Buyer).typed("dispute", ORDER.hex())["order"] == ORDER.hex()
    assert after(delivered, kind=Buyer).typed("rate", OFFER.hex(), "4")["stars"] == 4

    async def later(there: Market) -> None:
        there.known = await there.offer(OFFER, deliver_within_days=1)  # type: ignore[attr-defined]
        await there.order(there.known, identifier=ORDER)  # type: ignore[attr-defined]
        await there.care.pass_time(DAY_MS + 60_000)

    assert after(later, kind=Buyer).typed("take-back", ORDER.hex())["returned"] == "1000.00 USD"
    early = after(ordered, kind=Buyer).typed("take-back", ORDER.hex(), status=1)
    assert early["error"]["code"] == "accounts.hold_stands"


def test_the_place_command_loads_only_the_selected_diseases() -> None:
    Path("diseases.csv").write_text("id,parent\nMONDO:0005105,MONDO:0004992\nMONDO:0004992,\n")
    assert after().typed("place", "diseases.csv", "--below", "MONDO:0005105")["diseases"] == 1


@pytest.mark.integration
def test_delivering_without_a_data_file_requires_an_offer_with_a_view_definition() -> None:
    async def ordered_with_view(there: Market) -> None:
        for value in (7.1, 7.2, 7.3, 5.0):
            await records.import_records(there.hospital, (await there.person()).identity, [result(value)])
        await there.order(await there.offer(view=VIEW, fields=[]), identifier=ORDER)

    command = ("deliver", ORDER.hex(), "--out", "delivery.sealed")
    assert after(ordered).typed(*command, status=1)["error"]["code"] == "datasets.bad_data"
    assert after(ordered_with_view).typed(*command)["people"] == 3
    assert Path("delivery.sealed").stat().st_size > 0
