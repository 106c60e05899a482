"""`consilium demo rewards`: a reserved budget, one reward per appointment, and vouchers for approved places."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from nacl.utils import random

from consilium.appkit import PATIENT, Stage, demo_actors, hooks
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
    """Run the demo, printing each step after it has happened."""
    sessions, teller = stage.sessions, stage.teller
    fund, clinic, pharmacy, bank = sessions
    programme = programme_of(fund.identity, NAME)
    teller.heading("A fund reserves money that it cannot take back")
    await _fund(sessions)
    there = await client.programme(bank, programme)  # the bank's node has already seen the payment
    if there is None or there.budget is None:
        raise Refused("demo.failed", "the programme was not found")
    teller.tell(
        f"{INSTITUTIONS[FUND]} pays {written(REWARD, there.budget)} for each kept appointment, to be spent "
        f"at {INSTITUTIONS[PHARMACY]}. It has set {written(there.budget.left, there.budget)} aside. Until "
        "the programme ends, every node ensures that this money is used only for rewards."
    )

    teller.heading("A patient attends, and claims her reward from home")
    me = codes.new_member()
    await client.admit(clinic, programme, codes.read_card(me.card))
    first, second = codes.new_attendance_code(), codes.new_attendance_code()
    await client.confirm(clinic, [codes.attendance_key(one).public for one in (first, second)])
    teller.tell(
        f"{PATIENT}, a fictional patient, created her own secret member code. {INSTITUTIONS[CLINIC]} "
        "admitted her, and gave her this attendance code at her appointment:"
    )
    teller.row(first)
    home = demo_actors.visitor(clinic)
    reward = await client.earn(home, me, codes.attendance_key(first))
    teller.tell("At home she enters both codes. She needs no account, and receives a voucher:")
    teller.row(reward.code)
    teller.tell("Another member tries to claim with a photo of her attendance code:")
    other = codes.new_member()
    await client.admit(clinic, programme, other.id)
    await stage.refused(client.earn(home, other, codes.attendance_key(first)), *EXPECTED_ERRORS)

    teller.heading("The voucher is valid only at approved places")
    take = hooks.TAKE.provider()
    teller.tell(f"She shows the voucher at {INSTITUTIONS[BANK]}:")
    await stage.refused(take(bank, reward.code), *EXPECTED_ERRORS)
    await take(pharmacy, reward.code)
    teller.answer(f"{INSTITUTIONS[PHARMACY]} takes it", True)
    left = await client.programme(clinic, programme)
    if left is None or left.budget is None or left.budget.left != BUDGET - REWARD:
        raise Refused("demo.failed", "the programme's remaining budget is wrong")
    teller.tell(f"{written(left.budget.left, left.budget)} remain for other members.")


async def _fund(sessions: Sequence[Session]) -> None:
    """Issue dollars from the bank, open the programme and pay in its budget."""
    fund, clinic, pharmacy, bank = sessions
    issue = hooks.ISSUE.provider()
    pay = hooks.PAYMENTS.provider()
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
