"""`consilium rewards` by itself, as a fund, a clinic and people at home type it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli import inputs, signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.appkit.hooks import EARNING_KEY
from consilium.applications.accounts.tests.bank import fund as pay_out
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.cli.commands import app
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.applications.rewards.tests.fund import NAME, Fund
from consilium.client import wallet as wallets
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member as Institution
from consilium.client.wallet import Cost
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, network
from tests.unit.node.services.patient_index.founders import Founders, founders

PASSPHRASE = "a sentence of words"
NORTH, SOUTH, WEST = (wallet_of(f"institution {number}").identity.hex() for number in range(3))
ADA = Member(bytes(range(16)))
CAME = codes._format_code(codes.KEPT, bytes(range(16)))
BY_SOUTH = ("--wallet", "south.wallet")


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    for module in (signing, inputs):  # the network in memory has a clock of its own
        monkeypatch.setattr(module, "wall_ms", lambda: START_MS)
    monkeypatch.chdir(tmp_path)
    wallets.save(wallet_of("institution 1"), Path("south.wallet"), PASSPHRASE, Cost(1, 8 * 1024))
    Path("my.member").write_text(f"{ADA.code}\r\n{ADA.card}\r\n", encoding="utf-16")


def node(*acts: Any, **rules: Any) -> MemoryNode:
    """A network with a fund, in which this happened before the command."""

    async def prepare(care: MemoryNetwork) -> None:
        await pay_out(care)
        await Fund(care).begin(**rules)
        for act in acts:
            await act(Fund(care))

    made = MemoryNode(prepare)
    made.asked.append("there")  # some is refused before a node is looked for
    return made


async def admitted(here: Fund) -> None:
    await client.admit(here.care.south, here.programme, ADA.id)


async def came(here: Fund) -> None:
    await client.confirm(here.care.south, [codes.attendance_key(CAME).public])


async def earned(here: Fund) -> None:
    await client.earn(here.at_home(), ADA, codes.attendance_key(CAME))


def test_a_fund_opens_a_programme_and_anybody_reads_its_rules() -> None:
    opening = (
        "open", "Check ups", "--for", "rewards.kept=5x20", "--for", "visit.attended = 7.50 USD", "--year-max", "100",
        "--seen-by", SOUTH, "--seen-by", WEST, "--at", WEST, "--until", "2024-01-31", "--number", "US-SSN",
    )  # fmt: skip
    done = node().run(app, *opening)
    assert (done["name"], done["year_max"], done["number"], done["left"]) == (
        "Check ups",
        "100.00",
        "us-ssn",
        "0.00",
    )
    assert [(one["fact"], one["amount"], one["times_a_year"]) for one in done["rewards"]] == [
        ("rewards.kept", "5.00", 20),
        ("visit.attended", "7.50", contract.TIMES_MAX),
    ]
    assert (done["seen_by"], done["admitted_by"], done["places"]) == ([SOUTH, WEST], [SOUTH, WEST], [WEST])
    (listed,) = node().run(app, "list")
    shown = node().run(app, "show", "kept  APPOINTMENTS")
    assert shown == {**listed, "is_over": False}
    assert (shown["name"], shown["left"]) == (NAME, "50.00")


@pytest.mark.parametrize(
    ("reward", "code"),
    [
        ("5", "cli.bad_value"),
        ("rewards.kept=5x0", "cli.bad_value"),
        ("rewards.kept=-5", "money.not_positive"),
        ("rewards.kept=5.0050", "money.too_precise"),
        ("rewards.kept=1,234", "money.bad_sum"),
        ("rewards.kept=5 EUR", "money.bad_currency"),
    ],
)
def test_open_rejects_an_ambiguous_reward_option(reward: str, code: str) -> None:
    opening = (
        "open",
        "X",
        "--year-max",
        "100 USD",
        "--seen-by",
        SOUTH,
        "--at",
        WEST,
        "--until",
        "2024-01-31",
    )
    assert node().run(app, *opening, "--for", reward, status=2)["error"]["code"] == code


def test_admit_accepts_a_card_or_else_issues_a_new_member_code() -> None:
    assert node().run(app, "admit", NAME, ADA.card.lower(), *BY_SOUTH)["programme"]
    assert node(admitted).run(app, "admit", NAME, "my.member", *BY_SOUTH, status=1)["error"]["code"] == (
        "rewards.admitted_already"
    )
    made = node().run(app, "admit", NAME, "--print", "ada.html", *BY_SOUTH)
    assert made["member"] in Path("ada.html").read_text()
    assert Path("ada.html").stat().st_mode & 0o077 == 0
    assert (
        node().run(app, "admit", NAME, ADA.code, *BY_SOUTH, status=1)["error"]["code"] == "rewards.bad_code"
    )
    assert node().run(app, "admit", NAME, ADA.card, status=1)["error"]["code"] == "rewards.no_admitter"


def test_retrying_confirm_after_a_timeout_shows_the_original_codes() -> None:
    async def silent(here: Fund) -> None:
        here.care.rpc.fail["wait"] = [Refused("rpc.timeout", "nobody answered")]

    confirming = ("confirm", "--count", "3", "--print", "today.html", *BY_SOUTH)
    assert node(silent).run(app, *confirming, status=3)["error"]["code"] == "rpc.timeout"
    done = node().run(app, *confirming)
    assert (len(done["codes"]), done["is_again"]) == (3, True)
    assert all(one in Path("today.html").read_text() for one in done["codes"])


@pytest.mark.parametrize("me", [ADA.code, "my.member", codes.link(ADA.code)])
def test_earn_is_idempotent_and_mine_lists_the_voucher(me: str) -> None:
    done = node(admitted, came).run(app, "earn", me, CAME)
    assert (done["amount"], done["places"], done["is_again"]) == ("5.00", [SOUTH], False)
    here = node(admitted, came, earned)
    again = here.run(app, "earn", me, CAME)
    assert (again["code"], again["is_again"]) == (done["code"], True)
    mine = here.run(app, "mine", me)
    assert (mine["this_year"], mine["year_max"]) == ("5.00", "100.00")
    assert [(one["code"], one["left"]) for one in mine["vouchers"]] == [(done["code"], "5.00")]


def test_mine_shows_the_complete_voucher_code_in_the_first_column() -> None:
    done = CliRunner().invoke(
        app, ["mine", ADA.code, "--node", "there"], obj=node(admitted, came, earned).find
    )
    head, _, row = (line.split() for line in done.stdout.splitlines()[1:4])
    assert head[0] == "voucher"
    assert (len(row[0]), row[1:3]) == (34, ["5.00", "USD"])


@pytest.mark.parametrize(
    ("typed", "code", "status"),
    [
        ((ADA.card, CAME), "rewards.bad_code", 1),
        ((ADA.code, ADA.code), "rewards.nothing_to_earn_by", 1),
        ((ADA.code, CAME[:-1]), "rewards.bad_code", 1),
        ((codes.new_member().code, CAME), "rewards.no_member", 1),
        ((ADA.code, codes.new_attendance_code()), "rewards.not_seen", 1),
    ],
)
def test_earn_rejects_a_wrong_code_with_an_error_code_and_a_remedy(
    typed: tuple[str, str], code: str, status: int
) -> None:
    refused = node(admitted, came).run(app, "earn", *typed, status=status)["error"]
    assert (refused["code"], bool(refused["remedy"])) == (code, True)


def test_earn_reports_a_missing_file() -> None:
    for typed in (("ado.member", CAME), (ADA.code, "ada.vaccinatoin")):
        refused = node(admitted, came).run(app, "earn", *typed, status=1)["error"]
        assert "there is no such file" in refused["detail"]


RULES = ("--year-max", "100", "--seen-by", SOUTH, "--at", SOUTH, "--until", "120d")


@pytest.mark.parametrize(
    ("typed", "why"),
    [
        (("--for", "visit.atended=5"), "choose from visit.attended"),
        (("--for", "visit.kept=5"), "'visit.kept' is not an activity that can be rewarded"),
        (("--for", "rewards.kept=500"), "more than --year-max"),
        (("--for", "rewards.kept=5", "--number", "us-snn"), "us-ssn"),
    ],
)
def test_open_rejects_rewards_that_no_member_could_earn(typed: tuple[str, ...], why: str) -> None:
    assert why in node().run(app, "open", "Other", *RULES, *typed, status=2)["error"]["detail"]


def test_opening_a_programme_name_in_another_case_updates_the_existing_programme() -> None:
    done = node().run(app, "open", NAME.lower(), "--for", "rewards.kept=6", *RULES)
    assert (done["name"], done["left"], done["rewards"][0]["amount"]) == (NAME, "50.00", "6.00")


def test_a_file_named_like_a_visit_code_is_read_as_a_file() -> None:
    Path("visit-today.html").write_text(f"<code>{CAME}</code>")
    assert node(admitted, came).run(app, "earn", ADA.code, "visit-today.html")["amount"] == "5.00"


def test_earn_accepts_activity_keys_from_other_applications(monkeypatch: pytest.MonkeyPatch) -> None:
    key = codes.attendance_key(CAME)
    providers = [*EARNING_KEY.providers(), lambda text: key if text == "a visit" else None]
    monkeypatch.setattr(EARNING_KEY, "providers", lambda: iter(providers))
    here = node(admitted, came)
    by_visit = here.run(app, "earn", ADA.code, "a visit")
    assert by_visit["code"] == here.run(app, "earn", ADA.code, key.seed.hex())["code"]


def test_join_creates_a_member_code_without_a_node() -> None:
    done = CliRunner().invoke(app, ["join", "--out", "new.member"])
    assert done.exit_code == 0
    assert Path("new.member").read_text().split()[0] in done.stdout


def test_clear_is_rejected_while_the_programme_runs() -> None:
    assert node(admitted).run(app, "clear", NAME, status=1)["error"]["code"] == "rewards.still_runs"


class Town(MemoryNode):
    """The nodes of three institutions, of which two make a mark of a number together."""

    def __init__(self, prepare: Any, index: int, three: list[Founders]) -> None:
        super().__init__(prepare)
        self.index = index
        self.three = three

    def find(self, text: str) -> MemoryNode:
        self.asked.append(text)
        return self if text == "there" else Town(self.prepare, int(text), self.three)

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Any]:
        if self.three:
            yield self.three[0].members[self.index].rpc, self.three[0].ward.harness.genesis
            return
        async with network() as care, founders(care, Path("desks")) as three:
            await self.prepare(care)
            await three.found_key()
            self.three.append(three)
            asked, desk = care.rpc.ask, three.sessions[self.index].rpc

            async def ask(method: str, *more: Any, **options: Any) -> Any:
                return await (desk.ask if method.startswith("patients.") else asked)(method, *more, **options)

            care.rpc.ask = ask  # type: ignore[method-assign]
            try:
                yield care.rpc, care.harness.genesis
            finally:
                self.three.clear()


@pytest.mark.integration
def test_admit_requires_the_right_national_identifier_and_enough_institutions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def member_of(client: Any) -> Institution:
        members = town.three[0].members
        return next((one for one in members if one.rpc is client), members[town.index])

    monkeypatch.setattr(patients, "member_of", member_of)

    async def prepare(care: MemoryNetwork) -> None:
        await pay_out(care)
        await Fund(care).begin(scheme="us-ssn")

    town = Town(prepare, 1, [])
    admitting = ("admit", NAME, ADA.card, "--number", "number", *BY_SOUTH)
    Path("number").write_text("us-ssn: 536-22-8143\n")
    assert town.run(app, *admitting[:3], *BY_SOUTH, status=1)["error"]["code"] == "rewards.number_asked"
    assert town.run(app, *admitting, status=1)["error"]["code"] == "patients.too_few_parts"
    assert town.run(app, *admitting, "--institution", "0", "--institution", "2")["programme"]
    Path("number").write_text("gb-nhs:943 476 5919")
    assert (
        town.run(app, *admitting, "--institution", "0", status=1)["error"]["code"] == "rewards.wrong_number"
    )
