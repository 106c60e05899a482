"""`consilium visit` by itself, as clinics and patients type it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli import inputs, signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.visit import client, contract
from consilium.applications.visit.cli import parsers
from consilium.applications.visit.cli.commands import app
from consilium.applications.visit.contract import MINUTE_MS
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.tests import clinic
from consilium.applications.visit.tests.clinic import LETTER, PAPER, SLIP
from consilium.client import wallet as wallets
from consilium.client.operations.identity import identity
from consilium.client.operations.network import credentials
from consilium.client.wallet import Cost, Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.testkit.memory.cached_node import CachedNode
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, later, staff
from tests.unit.config.strict_fixtures import in_strict_mode

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PASSPHRASE = "a sentence of words"
NORTH = wallet_of("institution 0").identity.hex()
AT_HOME = ("--name", "Ada Example", "--region", "de-by", "--voucher", PAPER.code)
"""The clinic's first place begins an hour after the network: at 23:13 UTC, which is 00:13 in Berlin."""
FIRST = "2023-11-15 00:13"


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    for module in (signing, inputs):  # the network in memory has a clock of its own
        monkeypatch.setattr(module, "wall_ms", lambda: START_MS)
    monkeypatch.chdir(tmp_path)
    yield
    monkeypatch.undo()
    time.tzset()


def keep(wallet: Wallet, name: str) -> None:
    """Write a wallet's file anew."""
    Path(name).unlink(missing_ok=True)
    wallets.save(wallet, Path(name), PASSPHRASE, Cost(1, 8 * 1024))


class Day:
    """What happened before the command. Each command finds the same clinic anew."""

    def __init__(self, *acts: Any, fee: int = clinic.FEE) -> None:
        self.acts, self.fee = acts, fee

    async def __call__(self, care: MemoryNetwork) -> None:
        dora, licence, offered, usd = await clinic.prepare(care, fee=self.fee, in_ms=60 * MINUTE_MS)
        keep(dora, "dora.wallet")
        found = await care.north.state(contract.OFFERS, offered)
        assert found is not None
        here = clinic.Clinic(care, dora, licence, client.ListedOffer(offered, found), usd)
        for act in self.acts:
            await act(here)


def node(*acts: Any, fee: int = clinic.FEE) -> MemoryNode:
    is_shared = {*acts} <= {booked, joined, ended}
    return CachedNode(Day(*acts, fee=fee), ("visit", fee, *acts) if is_shared else None, "dora.wallet")


async def booked(here: clinic.Clinic) -> None:
    await here.book()


async def joined(here: clinic.Clinic) -> None:
    await here.begin("clinician", "patient")


async def ended(here: clinic.Clinic) -> None:
    await client.end(here.north, here.desk, SLIP.visit)


def shown(here: MemoryNode, *arguments: str) -> str:
    """What people read, with single blanks."""
    done = CliRunner().invoke(app, [*arguments, "--node", "there"], obj=here.find)
    return " ".join(done.output.split())


def test_free_slots_are_shown_in_the_local_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    (found,) = node(booked).run(app, "offers", NORTH)
    assert (found["fee"], len(found["free_ms"])) == ("40.00 USD", 2)
    said = shown(node(booked), "offers", NORTH)
    assert "CET (UTC+01:00)" in said
    assert "00:33, 00:53" in said


def test_book_accepts_a_local_time_or_next() -> None:
    done = node().run(app, "book", NORTH, FIRST, *AT_HOME)
    assert booking_token.read(done["slip"]).visit.hex() == done["visit"]
    assert done["from_ms"] == START_MS - START_MS % MINUTE_MS + 60 * MINUTE_MS
    assert node().run(app, "book", NORTH, "next", *AT_HOME)["from_ms"] == done["from_ms"]


def test_book_respects_an_explicit_time_zone() -> None:
    refused = node().run(app, "book", NORTH, f"{FIRST} UTC", *AT_HOME, status=1)
    assert refused["error"]["code"] == "visit.no_such_time"


@pytest.mark.parametrize(
    ("changed", "code", "status"),
    [
        (("--region", "FR"), "visit.not_permitted", 1),
        (("--voucher", "QEK3"), "accounts.bad_code", 1),
        (("--name", "x" * 201), "cli.bad_value", 2),
        (("--name", " "), "cli.bad_value", 2),
        (("--name", "M\udcfcller"), "cli.bad_value", 2),
        (("--reason", "".join(chr(0x4E00 + at) for at in range(1_600))), "visit.bad_letter", 1),
    ],
)
def test_invalid_booking_options_give_an_error_code_and_a_remedy(
    changed: tuple[str, str], code: str, status: int
) -> None:
    refused = node().run(app, "book", NORTH, FIRST, *AT_HOME, *changed, status=status)
    assert refused["error"]["code"] == code
    assert refused["error"]["remedy"]


@pytest.mark.parametrize(
    ("read", "text", "code"),
    [
        (parsers.region, "France", "cli.bad_value"),
        (parsers.region, "DEU", "cli.bad_value"),
        (booking_token.read, "VISIT-K7QM", "visit.bad_code"),
        (booking_token.read, PAPER.code, "visit.bad_code"),
        (parsers.token_or_visit_id, SLIP.code[:-1] + "0", "visit.bad_code"),
        (parsers.moment, "soon", "cli.bad_value"),
    ],
)
def test_argument_parsers_reject_invalid_text(read: Any, text: str, code: str) -> None:
    with pytest.raises(Refused) as refusal:
        read(text)
    assert refusal.value.code == code


@pytest.mark.parametrize("text", ["DE-BY", "de by", " de_by ", "De/By"])
def test_region_spellings_are_normalised(text: str) -> None:
    assert parsers.region(text) == "DE-BY"


def test_only_free_visits_can_be_booked_without_a_voucher() -> None:
    without = AT_HOME[:-2]
    assert node().run(app, "book", NORTH, FIRST, *without, status=1)["error"]["code"] == "visit.not_paid"
    assert node(fee=0).run(app, "book", NORTH, FIRST, *without)["visit"]


def test_an_interrupted_booking_can_be_retried_with_its_booking_code() -> None:
    async def silent(here: clinic.Clinic) -> None:
        here.care.rpc.fail["letters.leave"] = [Refused("rpc.unreachable", "the node went away")]

    refused = node(silent).run(app, "book", NORTH, FIRST, *AT_HOME, status=3)
    assert refused["slip"].startswith("VISIT-")
    same = ("--born", LETTER.born, "--phone", LETTER.contact, "--reason", LETTER.reason, "--slip", SLIP.code)
    again = node(booked).run(app, "book", NORTH, FIRST, *AT_HOME, *same)
    assert again["visit"] == SLIP.visit.hex()
    other = node(booked).run(app, "book", NORTH, FIRST, *AT_HOME, "--slip", SLIP.code, status=1)
    assert other["error"]["code"] == "visit.bad_letter"


def test_the_booking_code_is_shown_after_ctrl_c_but_not_after_a_rejected_booking(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert "slip" not in node().run(app, "book", NORTH, FIRST, *AT_HOME, "--region", "FR", status=1)

    async def interrupted(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(client, "book", interrupted)
    assert node().run(app, "book", NORTH, FIRST, *AT_HOME, status=130)["slip"].startswith("VISIT-")


def test_only_the_patient_and_the_clinic_see_the_booking_note() -> None:
    for whose in (SLIP.code, SLIP.code.lower().replace("-", " "), SLIP.link(), SLIP.visit.hex()):
        assert node(booked).run(app, "show", whose)["letter"]["name"] == LETTER.name
    keep(wallet_of("institution 1"), "south.wallet")
    seen = node(booked).run(app, "show", SLIP.visit.hex(), "--wallet", "south.wallet")
    assert "letter" not in seen


def test_join_requires_consent_the_right_credential_and_the_right_time() -> None:
    async def begins(here: clinic.Clinic) -> None:
        await here.begin()

    at_the_door = node(booked, begins)
    assert at_the_door.run(app, "join", SLIP.code, status=2)["error"]["code"] == "cli.bad_value"
    assert at_the_door.run(app, "join", SLIP.code, "--agree")["visit"] == SLIP.visit.hex()
    assert at_the_door.run(app, "join", SLIP.visit.hex(), status=2)["error"]["code"] == "cli.bad_value"
    assert node(booked).run(app, "join", SLIP.code, "--agree", status=1)["error"]["code"] == "visit.not_yet"


def test_an_ended_visit_can_be_settled_once_the_patient_confirms() -> None:
    async def agreed(here: clinic.Clinic) -> None:
        await client.confirm(here.home, SLIP)

    (listed,) = node(booked, joined, ended).run(app, "list")
    assert (listed["state"], listed["follows"]) == ("ended", "wait")
    assert node(booked, joined, ended).run(app, "confirm", SLIP.code)["visit"] == SLIP.visit.hex()
    assert node(booked, joined, ended, agreed).run(app, "settle")["visits"] == [SLIP.visit.hex()]
    assert node(booked, joined, ended).run(app, "settle")["visits"] == []
    assert node(booked, joined, ended).run(app, "object", SLIP.code)["visit"] == SLIP.visit.hex()


def test_list_shows_patient_details_only_with_the_names_option() -> None:
    (plain,) = node(booked).run(app, "list")
    (named,) = node(booked).run(app, "list", "--names")
    assert "letter" not in plain
    assert named["letter"]["contact"] == LETTER.contact
    said = shown(node(booked), "list", "--names")
    assert "1 visit, times in CET (UTC+01:00)" in said
    assert LETTER.name in said


@pytest.mark.parametrize("command", ["confirm", "object", "cancel", "end"])
def test_repeating_a_command_succeeds_and_is_reported_as_a_retry(command: str) -> None:
    async def first(here: clinic.Clinic) -> None:
        if command == "cancel":
            await client.cancel(here.north, SLIP.visit)
        elif command != "end":
            await getattr(client, command)(here.home, SLIP)

    keep(wallet_of("dora"), "dora.wallet")
    before = (booked, first) if command == "cancel" else (booked, joined, ended, first)
    options = (SLIP.visit.hex(), "--practitioner", "dora.wallet") if command == "end" else (SLIP.code,)
    again = node(*before).run(app, command, *options)
    assert (again["visit"], again["is_again"]) == (SLIP.visit.hex(), True)


def test_confirming_before_the_outcome_is_recorded_explains_the_error() -> None:
    refused = node(booked, joined).run(app, "confirm", SLIP.code, status=1)["error"]
    assert refused["code"] == "visit.closed"
    assert "its outcome has not been recorded" in refused["detail"]


def test_offering_slots_in_the_past_is_rejected() -> None:
    keep(wallet_of("dora"), "dora.wallet")
    offer = ("offer", "2023-11-14 9:00", "--practitioner", "dora.wallet")
    refused = node().run(app, *offer, status=2)["error"]
    assert "has passed: it is Tue 14 Nov 2023, 23:1" in refused["detail"]


def test_join_and_end_reject_another_clinicians_wallet() -> None:
    keep(wallet_of("eve"), "eve.wallet")
    for command in ("join", "end"):
        done = node(booked, joined).run(
            app, command, SLIP.visit.hex(), "--practitioner", "eve.wallet", status=2
        )
        assert "wallet did not sign this offer" in done["error"]["detail"]


def test_a_clinician_finishes_an_earlier_visit_with_her_revoked_wallet() -> None:
    async def changed_key(here: clinic.Clinic) -> None:
        await identity.add_key(here.care.session(here.dora), wallet_of("card"))
        await identity.revoke_key(here.care.session(here.dora), here.dora.signing.public)

    keep(wallet_of("card"), "card.wallet")
    command = ("end", SLIP.visit.hex(), "--practitioner")
    here = CachedNode(Day(booked, joined, changed_key), ("visit", "changed key"), "dora.wallet")
    refused = here.run(app, *command, "card.wallet", status=2)["error"]
    assert "even if its key has since been revoked" in refused["detail"]
    assert here.run(app, *command, "dora.wallet")["visit"] == SLIP.visit.hex()


def test_offer_without_a_licence_explains_how_to_get_one() -> None:
    keep(wallet_of("eve"), "eve.wallet")
    done = node().run(app, "offer", "2023-11-16 9:00", "--practitioner", "eve.wallet", status=1)["error"]
    assert (done["code"], "consilium credentials issue" in done["detail"]) == ("visit.not_licensed", True)


def test_show_says_which_side_has_not_joined_yet() -> None:
    async def waits(here: clinic.Clinic) -> None:
        await here.begin("clinician")

    said = {}
    for name, acts in {"nobody": (), "one": (waits,), "both": (joined,)}.items():
        arguments = ["show", SLIP.code, "--node", "there"]
        said[name] = CliRunner().invoke(app, arguments, obj=node(booked, *acts).find).stdout
    assert "both sides join" in said["nobody"]
    assert "the patient joins too, before" in said["one"]
    assert "the clinician records the outcome" in said["both"]


def test_an_insufficient_voucher_error_states_the_fee() -> None:
    refused = node(fee=1_000_00).run(app, "book", NORTH, FIRST, *AT_HOME, status=1)["error"]
    assert refused["code"] == "visit.not_paid"
    assert "the visit needs 1000.00 USD until" in refused["detail"]


def test_book_and_show_state_the_free_cancellation_deadline() -> None:
    done = CliRunner().invoke(app, ["book", NORTH, FIRST, *AT_HOME, "--node", "there"], obj=node().find)
    assert "From now on the fee is owed" in done.stdout  # an hour before, where the notice is an hour
    said = shown(node(booked), "show", SLIP.code)
    assert "CET (UTC+01:00): later the fee is owed" in said


def test_late_cancellation_costs_the_fee_only_if_the_patient_cancels() -> None:
    assert node(booked).run(app, "cancel", SLIP.visit.hex())["owed"] is False
    assert (
        node(booked).run(app, "cancel", SLIP.code)["owed"] is True
    )  # an hour before, where the notice is an hour


def test_permit_and_form_commands_report_the_ledgers_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    dora = wallet_of("dora").identity.hex()
    refused = node().run(app, "permit", dora, "US CA", "--until", "1y", status=1)
    assert refused["error"]["code"] == "visit.not_permitted"
    assert node().run(app, "form", "00" * 32, status=1)["error"]["code"] == "documents.unknown"


def test_clear_keeps_current_offers_and_withdraw_rejects_an_unknown_offer() -> None:
    offers: list[str] = []

    async def noted(here: clinic.Clinic) -> None:
        offers.append(here.hours.id.hex())

    node(noted).run(app, "offers", NORTH)
    assert node().run(app, "clear")["cleared"] == 0
    assert node().run(app, "withdraw", offers[0], status=1)["error"]["code"] == "visit.unknown"


def test_free_slots_after_local_midnight_are_listed_under_the_next_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TZ", "XST-0:30")
    time.tzset()
    said = shown(node(), "offers", NORTH)
    assert "Tue 14 Nov 2023 23:43 20 min" in said
    assert "Wed 15 Nov 2023 00:03, 00:23 20 min" in said


def test_settling_one_visit_collects_a_fee_that_is_still_in_escrow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The ledger calls it settled then, and the fee still waits."""
    gained = list[int]()
    tidy_one = client.tidy_one

    async def agreed(here: clinic.Clinic) -> None:
        await client.confirm(here.home, SLIP)
        had = await here.has()

        async def watched(*given: Any) -> None:
            await tidy_one(*given)
            gained.append(await here.has() - had)

        monkeypatch.setattr(client, "tidy_one", watched)

    assert node(booked, joined, ended, agreed).run(app, "settle", SLIP.visit.hex())["visits"]
    assert gained == [clinic.FEE]
    early = node(booked, joined, ended).run(app, "settle", SLIP.visit.hex(), status=1)
    assert early["error"]["code"] == "visit.not_yet"


def test_repeating_a_late_cancellation_still_reports_the_fee_as_owed() -> None:
    async def cancelled(here: clinic.Clinic) -> None:
        await client.cancel(here.home, SLIP)

    again = node(booked, cancelled).run(app, "cancel", SLIP.code)
    assert (again["owed"], again["is_again"]) == (True, True)


def test_show_explains_how_to_resend_a_missing_booking_note() -> None:
    async def broken_off(here: clinic.Clinic) -> None:
        here.care.rpc.fail["letters.leave"] = [Refused("rpc.unreachable", "the node went away")]
        with pytest.raises(Refused):
            await here.book()

    said = shown(node(broken_off), "show", SLIP.code)
    assert "both sides join" in said
    assert "--slip" in said


async def unlicensed(here: clinic.Clinic) -> None:
    await credentials.revoke(here.care.west, here.licence)
    await here.care.tick()


def test_show_and_list_warn_that_the_clinicians_licence_has_ended() -> None:
    said = shown(node(booked, unlicensed), "show", SLIP.code)
    assert "it cannot take place, and nothing is owed" in said
    assert "later the fee is owed" not in said
    assert [one["obstacle"] for one in node(booked, unlicensed).run(app, "list")] == ["visit.not_licensed"]


def test_booking_the_next_slot_picks_a_clinician_permitted_in_the_region() -> None:
    async def a_colleague(here: clinic.Clinic) -> None:
        eve, west, until_ms = await staff(here.north, "Eve"), here.care.west, later(here.care, 90 * DAY_MS)
        licence, _ = await credentials.issue(west, eve.identity, "licence", until_ms, holder=eve)
        await client.permit(west, eve.identity, "FR", until_ms)
        await here.care.tick()
        await client.offer(here.north, eve, licence, here.hours.begins_ms(1), minutes=20, places=1)

    done = node(a_colleague).run(app, "book", NORTH, "next", *AT_HOME, "--region", "FR")
    assert done["from_ms"] == START_MS - START_MS % MINUTE_MS + 80 * MINUTE_MS


async def test_a_notice_period_over_14_days_is_rejected() -> None:
    async with clinic.clinic() as here:
        assert await parsers.fee(here.north, "40 usd", 14 * DAY_MS) == (here.currency, 40_00, 14 * DAY_MS)
        with pytest.raises(Refused, match="14 days at most"):
            await parsers.fee(here.north, "40 USD", 15 * DAY_MS)


def test_strict_mode_refuses_a_booking_without_an_account() -> None:
    refused = in_strict_mode(node()).run(app, "book", NORTH, FIRST, *AT_HOME, status=1)
    assert refused["error"]["code"] == "policy.no_owner"
