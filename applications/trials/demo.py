"""`consilium demo trials`: a consent, an arm that nobody could foresee, an emergency at night, and a check by
anybody."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.appkit import Stage
from consilium.applications.trials import client
from consilium.applications.trials.contract.participants import Consent
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.formats.randomisation_file import letters
from consilium.applications.trials.model import participant_key
from consilium.applications.trials.model.participant_key import Slip
from consilium.applications.trials.operations import data_entry, emergency, results, unblinded
from consilium.applications.trials.store import Book, Person
from consilium.client import Carried, Session
from consilium.contracts.api import DAY_MS

INSTITUTIONS: Final = ("Harbour Research", "North Hospital", "Ethics Committee", "Trial Pharmacy")
SPONSOR, SITE, COMMITTEE, KEEPER = range(4)
EXPECTED_ERRORS: Final = ("letters", "trials")
"""The groups of the error codes that the demo shows."""
FORM: Final = b"I take part in a trial of two pain medicines. I can leave at any time, without a reason."
OUTCOME: Final = "Pain on a 0-10 scale, after 12 weeks"
PAIN: Final = {"Ada": "4", "Ben": "6", "Cleo": "3", "Dan": "5"}


async def tell(stage: Stage) -> None:
    """The whole story. Each sentence is printed after its act."""
    sessions, teller = stage.sessions, stage.teller
    sponsor, site, committee, _ = sessions

    teller.heading("Who runs it, and who draws")
    trial = await _begin(sessions)
    teller.tell(
        f"{INSTITUTIONS[SPONSOR]} begins a trial of two medicines. It and the {INSTITUTIONS[COMMITTEE]} commit a "
        f"seed each. The {INSTITUTIONS[KEEPER]} is the one who gets both, makes the list of arms, and commits to it. "
        "Nobody can change it from now on, and neither sponsor nor hospital can foresee an arm."
    )
    own = participant_key.new()
    await stage.refused(client.consent(site, await _consent(site, own, trial, form=2)), *EXPECTED_ERRORS)
    teller.tell("That was a form that nobody has approved.")

    with tempfile.TemporaryDirectory() as folder:
        async with Book(Path(folder) / "north.book") as book:
            slips = await _enrol(stage, trial, book)
            await _night(stage, trial, slips, Path(folder) / "desk")
            await _leave(stage, book, slips)
            await client.record(site, trial, book)

    teller.heading("The data is locked, then the arms are known, then there is a report")
    await client.register(sponsor, trial, b"{}", [OUTCOME])
    await client.lock(sponsor, trial)
    await stage.refused(client.reveal(sponsor, trial), *EXPECTED_ERRORS)
    await client.plan(sponsor, trial, b"We compare the means.")
    for session in (sponsor, committee):
        await client.reveal(session, trial)
    found = await unblinded.check(site, trial)
    teller.tell("With both seeds anybody draws all arms again:")
    teller.answer(f"All {len(found.arms)} arms are those that follow from the seeds.", True)
    for row in await results.look(sponsor, trial):
        for arm, one in row.arms.items():
            teller.row(f"{row.what}, arm {letters([arm])}: {one.values} participants, mean {one.mean}")
    await stage.refused(
        client.report(sponsor, trial, b"They sleep better.", ["Hours of sleep"]), *EXPECTED_ERRORS
    )
    await client.report(sponsor, trial, b"One of them helps more.", [OUTCOME])
    teller.answer("The report answers the question that was registered.", True)


async def _begin(sessions: Sequence[Session]) -> bytes:
    sponsor, site, committee, keeper = sessions
    who = keeper.identity
    drawn = Drawing(Design([1, 1], [4], 1, 40), [sponsor.identity, committee.identity], who, who, who, True)
    trial, _ = await client.begin(sponsor, committee.identity, drawn, numbered=False)
    await client.admit(sponsor, trial, site.identity, who)
    for paper, content in (("protocol", b"Two medicines, 12 weeks."), ("form", FORM)):
        version, _ = await client.submit(sponsor, trial, paper, content)  # type: ignore[arg-type]
        await client.approve(committee, trial, paper, version)  # type: ignore[arg-type]
    for session in (sponsor, committee):
        await client.commit(session, trial)
    await client.draw(keeper, trial)
    return trial


async def _enrol(stage: Stage, trial: bytes, book: Book) -> dict[str, Slip]:
    site, keeper = stage.sessions[SITE], stage.sessions[KEEPER]
    stage.teller.heading("Four people take part")
    slips = {name: participant_key.new() for name in PAIN}
    for name, own in slips.items():
        await client.consent(site, await _consent(site, own, trial))
        await client.enrol(site, own.participant)
        await client.randomise(site, own.participant)
        await book.know(Person(participant=own.participant, name=name))
        await data_entry.enter(site, book, own.participant, "pain", PAIN[name], by="Dr Lee")
    await client.assign(keeper, trial)
    stage.teller.tell(
        "Each signs with a key that was made for this trial alone: no name, number or birthday is on the ledger. Each "
        f"gets the next place of the list. The {INSTITUTIONS[KEEPER]} hands out the packs; {INSTITUTIONS[SITE]} is "
        "told no arm:"
    )
    await stage.refused(unblinded.arm(site, slips["Ada"].participant), *EXPECTED_ERRORS)
    return slips


async def _night(stage: Stage, trial: bytes, slips: dict[str, Slip], folder: Path) -> None:
    keeper = stage.sessions[KEEPER]
    stage.teller.heading("An emergency at night")
    await emergency.stock(keeper, trial, folder)
    opened = await asyncio.to_thread(
        emergency.open_now,
        folder,
        keeper.wallet,
        slips["Ben"].participant,
        "overdose: the antidote depends on the arm",
        keeper.clock_ms,
    )
    stage.teller.tell(
        "Ben took too much. The emergency desk opens his blind at once, without asking any node:"
    )
    stage.teller.answer(f"Ben has arm {letters([opened.arm])}.", True)
    await client.unblind(keeper, folder)
    stage.teller.tell(
        "In the morning it is entered. That the blind was opened, everybody sees; why, the committee."
    )


async def _leave(stage: Stage, book: Book, slips: dict[str, Slip]) -> None:
    site, committee = stage.sessions[SITE], stage.sessions[COMMITTEE]
    stage.teller.heading("Dan has had enough")
    until_ms = await committee.tip_ms() + DAY_MS
    await client.leave(committee, slips["Dan"].leave(committee.chain_id, until_ms=until_ms))
    stage.teller.tell(
        "He leaves with his own key, and nobody asks why. What was recorded stays. Nothing is added:"
    )
    await stage.refused(
        data_entry.enter(site, book, slips["Dan"].participant, "pain", "4", by="Dr Lee"), *EXPECTED_ERRORS
    )
    await stage.refused(data_entry.correct(site, book, 1, "5", by="Dr Lee", reason=""), *EXPECTED_ERRORS)
    await data_entry.correct(site, book, 1, "5", by="Dr Lee", reason="misread")
    stage.teller.tell("A correction takes a reason, and leaves what was there.")


async def _consent(site: Session, own: Slip, trial: bytes, form: int = 1) -> Carried[Consent]:
    until_ms = await site.tip_ms() + DAY_MS
    return own.consent(site.chain_id, trial, site.identity, form, until_ms=until_ms)
