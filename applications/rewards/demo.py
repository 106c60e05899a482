"""`consilium demo rewards`: a fund keeps its promise, an appointment earns once, and a voucher has its places."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from nacl.utils import random

from consilium.appkit import PATIENT, Issue, Payments, Stage, TakeVoucher, demo_actors, plugins
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.cli.output import written
from consilium.applications.rewards.client import Places
from consilium.applications.rewards.model import codes
from consilium.client import Session
from consilium.contracts.api import DAY_MS, ID_BYTES, programme_of
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Health Fund", "North Clinic", "Linden Pharmacy", "Trust Bank")
FUND, CLINIC, PHARMACY, BANK = range(4)
EXPECTED_ERRORS: Final = ("accounts", "rewards")
"""The groups of the error codes that the demo shows."""
NAME: Final = "Kept appointments"
LIMIT: Final = 1_000_000_00
BUDGET: Final = 12_00
REWARD: Final = 5_00


async def tell(stage: Stage) -> None:
    """The whole story. Each sentence is printed after its act."""
    sessions, teller = stage.sessions, stage.teller
    fund, clinic, pharmacy, bank = sessions
    programme = programme_of(fund.identity, NAME)
    teller.heading("A fund makes a promise that it cannot take back")
    await _fund(sessions)
    there = await client.programme(bank, programme)  # whose node has the payment
    if there is None or there.budget is None:
        raise Refused("demo.failed", "nobody rewards anything")
    teller.tell(
        f"{INSTITUTIONS[FUND]} gives {written(REWARD, there.budget)} for each appointment that somebody kept, to be "
        f"spent at {INSTITUTIONS[PHARMACY]}. It set {written(there.budget.left, there.budget)} aside. Until the "
        "programme's end that money is for people, and for nobody else. Every node sees to it."
    )

    teller.heading("Who comes earns, from home")
    me = codes.new_member()
    await client.admit(clinic, programme, codes.read_card(me.card))
    first, second = codes.new_kept(), codes.new_kept()
    await client.confirm(clinic, [codes.read_kept(one).public for one in (first, second)])
    teller.tell(
        f"{PATIENT}, an invented patient, made a code for herself, which nobody else has. {INSTITUTIONS[CLINIC]} "
        "admitted her, and gave her this when she came:"
    )
    teller.row(first)
    home = demo_actors.visitor(clinic)
    reward = await client.earn(home, me, codes.read_kept(first))
    teller.tell("At home she types it, with her own code. She has no account, and gets a voucher:")
    teller.row(reward.code)
    teller.tell("Somebody else has a photo of the clinic's paper, and a membership:")
    other = codes.new_member()
    await client.admit(clinic, programme, other.id)
    await stage.refused(client.earn(home, other, codes.read_kept(first)), *EXPECTED_ERRORS)

    teller.heading("It is spent where the fund said")
    take: TakeVoucher = plugins.offered("take")
    teller.tell(f"She shows the voucher at {INSTITUTIONS[BANK]}:")
    await stage.refused(take(bank, reward.code), *EXPECTED_ERRORS)
    await take(pharmacy, reward.code)
    teller.answer(f"{INSTITUTIONS[PHARMACY]} takes it", True)
    left = await client.programme(clinic, programme)
    if left is None or left.budget is None or left.budget.left != BUDGET - REWARD:
        raise Refused("demo.failed", "the programme has another sum left")
    teller.tell(f"{written(left.budget.left, left.budget)} are left for others who come.")


async def _fund(sessions: Sequence[Session]) -> None:
    """The bank stands for dollars, and the fund sets some aside for people."""
    fund, clinic, pharmacy, bank = sessions
    issue: Issue = plugins.offered("issue")
    pay: Payments = plugins.offered("payments")
    dollars = await issue(bank, "USD", LIMIT)
    rules = contract.Open(
        name=NAME,
        currency=dollars.id,
        kinds=[contract.Kind(contract.KEPT.name, REWARD, 20, 0)],
        year_max=20 * REWARD,
        seers=[clinic.identity],
        admitters=[clinic.identity],
        scheme=None,
        until_ms=await fund.tip_ms() + 365 * DAY_MS,
    )
    await client.open(fund, rules, Places([pharmacy.identity], 90 * DAY_MS))
    await pay(bank, dollars.id, [(programme_of(fund.identity, NAME), BUDGET, random(ID_BYTES))])
