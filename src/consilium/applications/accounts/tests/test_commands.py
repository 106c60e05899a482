"""`consilium accounts` by itself, as treasurers and counters type it."""

from __future__ import annotations

import csv
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli import inputs, signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.cli import parsers as typed
from consilium.applications.accounts.cli.commands import app
from consilium.applications.accounts.cli.context import PaymentService
from consilium.applications.accounts.cli.holds import app as waiting
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.contract import Awaited, Part
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.accounts.tests.bank import A_WHILE_MS, fund
from consilium.client import wallet as wallets
from consilium.client.wallet import Cost
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.testkit.memory.cached_node import CachedNode
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, later
from tests.unit.config.strict_fixtures import in_strict_mode

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PASSPHRASE = "a sentence of words"
NORTH, SOUTH, WEST = (wallet_of(f"institution {number}").identity.hex() for number in range(3))
PAPER = Voucher(bytes(range(16)))
BY_SOUTH = ("--wallet", "south.wallet")


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    for module in (signing, inputs):  # the network in memory has a clock of its own
        monkeypatch.setattr(module, "wall_ms", lambda: START_MS)
    monkeypatch.chdir(tmp_path)
    for number, name in enumerate(("north", "south", "west")):
        wallets.save(
            wallet_of(f"institution {number}"), Path(f"{name}.wallet"), PASSPHRASE, Cost(1, 8 * 1024)
        )


def node(*acts: Any) -> MemoryNode:
    """A network with dollars, in which this happened before the command."""

    async def prepare(care: MemoryNetwork) -> None:
        await fund(care)
        for act in acts:
            await act(care)

    return CachedNode(prepare, None if acts else "accounts")


def usd(care: MemoryNetwork) -> bytes:
    return contract.currency_of(care.west.identity, "USD")


async def given(care: MemoryNetwork) -> None:
    await client.give(care.north, usd(care), [40_00], later(care, A_WHILE_MS), vouchers=[PAPER])


async def researching(care: MemoryNetwork) -> None:
    await client.start(care.north, "Heart research", later(care, A_WHILE_MS))


async def silent(care: MemoryNetwork) -> None:
    """The next answer is lost."""
    care.rpc.fail["wait"] = [Refused("rpc.timeout", "nobody answered")]


def test_an_issuer_opens_a_currency() -> None:
    done = MemoryNode().run(app, "open", "eur", "--limit", "1,000,000.00 EUR")
    assert (done["currency"], done["limit"]) == ("EUR", "1000000.00")
    (listed,) = node().run(app, "currencies")
    assert (listed["currency"], listed["issuer"], listed["out"]) == ("USD", WEST, "1050.00")
    refused = MemoryNode().run(app, "open", "EUR", "--limit", "5 USD", status=2)
    assert refused["error"]["code"] == "cli.bad_value"


@pytest.mark.parametrize("typed", [("1,234.50", "USD"), ("1.234,50 USD",), ("USD 1234.5",), ("1234.50",)])
def test_transfer_accepts_common_ways_to_write_an_amount(typed: tuple[str, ...]) -> None:
    async def more(care: MemoryNetwork) -> None:
        await client.transfer(care.west, usd(care), [Part(care.north.identity, 1_000_00, None)])

    done = node(more).run(app, "transfer", *typed, "--to", SOUTH)
    assert (done["amount"], done["currency"], done["to"], done["is_again"]) == (
        "1234.50",
        "USD",
        SOUTH,
        False,
    )


@pytest.mark.parametrize(
    ("typed", "code"),
    [
        ("120.5050", "money.too_precise"),
        ("1,234", "money.bad_sum"),
        ("1.234", "money.bad_sum"),
        ("ten", "money.bad_sum"),
        ("-5", "money.not_positive"),
        ("-5.00 USD", "money.not_positive"),
        ("0", "money.not_positive"),
        ("$5", "money.bad_currency"),
        ("9223372036854775808", "money.too_large"),
        ("5 EUR", "accounts.no_money"),
        ("5000", "accounts.not_enough"),
    ],
)
def test_an_invalid_amount_is_rejected_before_submission(typed: str, code: str) -> None:
    calls: list[str] = []

    async def watch(care: MemoryNetwork) -> None:
        care.rpc.calls = calls

    status = 1 if code.startswith("accounts.") else 2
    refused = node(watch).run(app, "transfer", typed, "--to", SOUTH, status=status)
    assert refused["error"]["code"] == code
    assert refused["error"]["remedy"]
    assert "submit" not in calls


def test_the_insufficient_funds_error_shows_the_formatted_balance() -> None:
    refused = node().run(app, "transfer", "5000", "--to", SOUTH, status=1)
    assert "1000.00 USD" in refused["error"]["detail"]


@pytest.mark.parametrize(
    ("options", "code"),
    [
        (("--to", "00" * 16), "accounts.no_account"),
        (("--to", NORTH, "--programme", "Lungs"), "accounts.no_programme"),
        (("--to", SOUTH, "--from", "Lungs"), "accounts.no_programme"),
        (("--to", SOUTH, "--issuer", SOUTH), "accounts.no_money"),
        (("--to", SOUTH, "--too", SOUTH), "cli.bad_value"),
    ],
)
def test_an_invalid_receiver_or_payer_is_rejected_with_its_error_code(
    options: tuple[str, ...], code: str
) -> None:
    refused = node(researching).run(app, "transfer", "5", *options, status=2 if code[0] == "c" else 1)
    assert refused["error"]["code"] == code


def test_an_ended_programme_can_only_return_its_balance_to_its_institution() -> None:
    async def over(care: MemoryNetwork) -> None:
        await researching(care)
        programme = contract.programme_of(care.north.identity, "Heart research")
        await client.transfer(care.north, usd(care), [Part(programme, 70_00, None)])
        await care.pass_time(A_WHILE_MS + 60_000)

    here = node(over)
    to_it = ("transfer", "5", "--to", NORTH, "--programme", "heart  research")
    assert here.run(app, *to_it, status=1)["error"]["code"] == "accounts.no_account"
    from_it = ("--from", "Heart research")
    refused = here.run(app, "transfer", "5", "--to", SOUTH, *from_it, status=1)
    assert refused["error"]["code"] == "accounts.programme_over"
    assert here.run(app, "transfer", "70", "--to", NORTH, *from_it)["amount"] == "70.00"


def test_repeating_a_transfer_after_a_lost_response_pays_only_once() -> None:
    paying = ("transfer", "5", "--to", SOUTH, "--note", "=Invoice")
    assert node(silent).run(app, *paying, status=3)["error"]["code"] == "rpc.timeout"
    assert node().run(app, *paying)["is_again"]
    assert not node().run(app, *paying)["is_again"]


@pytest.mark.parametrize(
    ("typed_", "module", "name"),
    [
        (("transfer", "5", "--to", SOUTH), typed, "name_programmes"),
        (("hold", "5", "--to", SOUTH, "--until", "2030-01-01"), typed, "name_programmes"),
        (("take", PAPER.code, "--amount", "8"), queries, "payouts"),
        (("transfer", "5", "--to", SOUTH, "--note", "Rent"), PaymentService, "_save_note"),
    ],
)
def test_repeating_a_command_that_failed_after_paying_does_not_pay_again(
    monkeypatch: pytest.MonkeyPatch, typed_: tuple[str, ...], module: Any, name: str
) -> None:
    def broken(*_: Any) -> Any:
        raise Refused("rpc.unreachable", "the node went away")

    with monkeypatch.context() as patch:
        patch.setattr(module, name, broken)
        assert node(given).run(app, *typed_, status=3)["error"]["code"] == "rpc.unreachable"
    assert node(given).run(app, *typed_)["is_again"]
    assert not node(given).run(app, *typed_)["is_again"]


def test_repeating_the_give_command_after_a_lost_response_shows_the_original_vouchers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(voucher, "new", lambda: PAPER)
    giving = ("give", "40", "--until", "2030-01-01")
    assert node(silent).run(app, *giving, status=3)["error"]["code"] == "rpc.timeout"
    monkeypatch.setattr(voucher, "new", lambda: Voucher(bytes(16)))
    again = node().run(app, *giving)
    assert ([one["code"] for one in again["vouchers"]], again["is_again"]) == ([PAPER.code], True)


def test_the_give_command_splits_amounts_into_vouchers_per_person_and_prints_them() -> None:
    done = node().run(
        app, "give", "25 USD", "--each", "10", "--count", "2", "--until", "2030-01-01", "--print", "v.html"
    )
    assert [(one["person"], one["amount"]) for one in done["vouchers"]] == [
        (1, "10.00"),
        (1, "10.00"),
        (1, "5.00"),
        (2, "10.00"),
        (2, "10.00"),
        (2, "5.00"),
    ]
    page = Path("v.html").read_text()
    assert page.count("<svg") == 6
    assert all(one["code"] in page for one in done["vouchers"])
    assert "2030-01-01" in page
    assert Path("v.html").stat().st_mode & 0o077 == 0
    refused = node().run(app, "give", "900", "--each", "1", "--until", "2030-01-01", status=2)
    assert refused["error"]["code"] == "cli.bad_value"


@pytest.mark.parametrize("shown", [PAPER.code, PAPER.code.lower().replace("-", " "), PAPER.link])
def test_an_institution_redeems_a_voucher(shown: str) -> None:
    done = node(given).run(app, "take", shown, *BY_SOUTH)
    assert (done["amount"], done["to"], done["hold"]) == ("40.00", SOUTH, PAPER.hold.hex())


def test_the_take_command_accepts_a_printed_page_only_if_it_has_one_voucher() -> None:
    giving = ("give", "40", "--until", "2030-01-01", "--print")
    (made,) = node().run(app, *giving, "one.html")["vouchers"]

    async def paid(care: MemoryNetwork) -> None:
        paper = voucher.read(made["code"])
        await client.give(care.north, usd(care), [40_00], later(care, A_WHILE_MS), vouchers=[paper])

    here = node(paid)
    assert here.run(app, "take", "one.html", *BY_SOUTH)["hold"] == made["hold"]
    here.run(app, *giving, "two.html", "--count", "2")
    refused = here.run(app, "take", "two.html", *BY_SOUTH, status=1)
    assert "it contains 2 vouchers" in refused["error"]["detail"]


def test_redeeming_a_spent_voucher_reports_who_received_the_money() -> None:
    async def taken(care: MemoryNetwork) -> None:
        await given(care)
        await client.take(care.south, PAPER)

    here = node(taken)
    refused = here.run(app, "take", PAPER.code, status=1)
    assert refused["error"]["code"] == "accounts.unknown_hold"
    assert f"40.00 USD went to {SOUTH}" in refused["error"]["detail"]
    refused = here.run(app, "take", PAPER.code[:-1], status=1)
    assert refused["error"]["code"] == "accounts.bad_code"


def test_a_hold_is_listed_and_can_be_paid_out_or_refunded() -> None:
    held = node().run(app, "hold", "100", "--to", SOUTH, "--until", "2030-01-01")

    async def holding(care: MemoryNetwork) -> None:
        await client.hold(
            care.north,
            usd(care),
            100_00,
            care.south.identity,
            later(care, A_WHILE_MS),
            identifier=bytes.fromhex(held["hold"]),
        )

    here = node(holding, given)
    listed, paper = here.run(app, "holds")
    assert (listed["hold"], listed["to"], listed["rule"], listed["amount"]) == (
        held["hold"],
        SOUTH,
        "payer",
        "100.00",
    )
    assert (paper["hold"], paper["to"], paper["is_over"]) == (PAPER.hold.hex(), None, False)
    assert here.run(app, "take", held["hold"], "--amount", "80 USD")["amount"] == "80.00"
    assert (
        here.run(app, "take", held["hold"], "--amount", "80 EUR", status=2)["error"]["code"]
        == "money.bad_currency"
    )
    assert (
        here.run(app, "take", held["hold"], *BY_SOUTH, status=1)["error"]["code"]
        == "accounts.not_yours_to_take"
    )
    (back,) = here.run(app, "release", held["hold"], held["hold"], *BY_SOUTH)
    assert (back["to"], back["amount"]) == (NORTH, "100.00")
    assert here.run(app, "release", "--over") == []


def test_release_with_the_over_option_refunds_expired_holds() -> None:
    async def over(care: MemoryNetwork) -> None:
        await given(care)
        await care.pass_time(A_WHILE_MS + 60_000)

    (back,) = node(over).run(app, "release", "--over")
    assert (back["hold"], back["amount"]) == (PAPER.hold.hex(), "40.00")


def test_the_hold_command_rejects_the_fact_option_without_the_about_option() -> None:
    about = ("--fact", "prescription.filled", "--about", "11" * 16)
    held = ("hold", "80", "--to", SOUTH, "--until", "2030-01-01")
    assert node().run(app, *held, *about)["amount"] == "80.00"
    assert node().run(app, *held, *about[:2], status=2)["error"]["code"] == "cli.bad_value"


def test_the_statement_csv_escapes_spreadsheet_formulas() -> None:
    """What others chose, and what somebody noted, is text there."""
    evil = '=HYPERLINK("http://x")'

    async def named(care: MemoryNetwork) -> None:
        await client.start(care.north, evil, later(care, A_WHILE_MS))
        programme = contract.programme_of(care.north.identity, evil)
        await client.transfer(care.north, usd(care), [Part(programme, 5_00, None)])

    here = node(named)
    found = here.run(app, "statement", "--out", "s.csv")
    assert (found["opening"], found["closing"], found["faults"]) == ("0.00", "995.00", [])
    assert [one["what"] for one in found["entries"]] == ["received", "paid"]
    with Path("s.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    assert [row["change"] for row in rows] == ["1000.00", "-5.00"]
    assert rows[1]["with"].startswith("'=HYPERLINK")
    assert here.run(app, "statement", "--out", "s.csv", status=2)["error"]["code"] == "cli.unwritable"


def test_any_member_can_see_any_institutions_balance() -> None:
    async def more(care: MemoryNetwork) -> None:
        await researching(care)
        programme = contract.programme_of(care.north.identity, "Heart research")
        await client.transfer(care.north, usd(care), [Part(programme, 5_00, None)])

    own, programme = node(more).run(app, "balance")
    assert (own["holder"], own["amount"], programme["amount"]) == (NORTH, "995.00", "5.00")
    (owed,) = node().run(app, "balance", WEST)
    assert owed["amount"] == "-1050.00"
    assert node().run(app, "balance", "00" * 16, status=1)["error"]["code"] == "identity.unknown"


VISIT = "11" * 16


async def pledged(care: MemoryNetwork) -> None:
    """25 of a voucher's 40 dollars wait for South."""
    await given(care)
    fact = Awaited("visit.owed", care.south.identity, bytes.fromhex(VISIT))
    await client.pledge(care.north, PAPER, care.south.identity, 25_00, fact, later(care, A_WHILE_MS // 2))


def test_show_lists_a_vouchers_pledges_with_receiver_and_expiry() -> None:
    setting_aside = (
        "pledge",
        PAPER.code,
        "25",
        "USD",
        "--to",
        SOUTH,
        "--fact",
        "visit.owed",
        "--about",
        VISIT,
    )
    done = node(given).run(waiting, *setting_aside, "--until", "5m")
    assert (done["amount"], done["to"], done["about"]) == ("25.00", SOUTH, VISIT)
    here = node(pledged)
    shown = here.run(waiting, "show", PAPER.code)
    assert (shown["amount"], shown["left"], shown["places"]) == ("15.00", "40.00", [])
    (waits,) = shown["waits"]
    assert (waits["amount"], waits["to"], waits["fact"], waits["about"]) == (
        "25.00",
        SOUTH,
        "visit.owed",
        VISIT,
    )
    for whose in (NORTH, SOUTH):
        (held,) = here.run(app, "holds", whose)
        assert held["waits"] == [waits]
    refused = here.run(app, "take", PAPER.code, "--amount", "16", status=1)
    assert "15.00 USD are left, and 25.00 USD are pledged to others" in refused["error"]["detail"]


def test_only_the_receiver_of_a_pledge_can_collect_or_waive_it() -> None:
    here = node(pledged)
    assert here.run(waiting, "collect", VISIT, *BY_SOUTH, status=1)["error"]["code"] == "accounts.unseen"
    refused = here.run(waiting, "collect", VISIT, status=1)
    assert refused["error"]["code"] == "accounts.not_pledged"
    assert f"25.00 USD for {SOUTH}" in refused["error"]["detail"]
    assert here.run(waiting, "waive", VISIT, *BY_SOUTH)["amount"] == "25.00"


def test_a_restricted_programme_pays_out_only_earned_vouchers() -> None:
    binding = ("bind", "Kept appointments", "--until", "90d", "--fact", "rewards.earned", "--at", SOUTH)
    done = node().run(waiting, *binding)
    assert (done["name"], done["places"]) == ("Kept appointments", [SOUTH])

    async def bound(care: MemoryNetwork) -> None:
        end_ms, places = later(care, DAY_MS), [care.south.identity]
        done = partial(client.bind, fact="rewards.earned", places=places, lifetime_ms=DAY_MS)
        await done(care.north, "Kept appointments", end_ms)
        programme = contract.programme_of(care.north.identity, "Kept appointments")
        await client.transfer(care.north, usd(care), [Part(programme, 70_00, None)])

    here = node(bound)
    refused = here.run(app, "transfer", "5", "--to", SOUTH, "--from", "Kept appointments", status=1)
    assert refused["error"]["code"] == "accounts.programme_bound"
    of = ("--of", NORTH, "--programme", "Kept appointments")
    assert here.run(waiting, "grant", PAPER.code, "5", *of, status=1)["error"]["code"] == "accounts.unseen"


def test_strict_mode_refuses_a_note_without_a_patient() -> None:
    transfer = ("transfer", "1", "USD", "--to", SOUTH, "--note", "Ada's operation")
    assert in_strict_mode(node()).run(app, *transfer, status=1)["error"]["code"] == "policy.no_owner"
