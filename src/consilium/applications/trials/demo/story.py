"""`consilium demo trials`: consent, concealed allocation, an emergency unblinding and public verification."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.appkit import Stage
from consilium.applications.trials import client
from consilium.applications.trials.client import data_entry, emergency, results, unblinded
from consilium.applications.trials.contract.participants import Consent
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.formats.randomisation_file import letters
from consilium.applications.trials.model import participant_key
from consilium.applications.trials.model.participant_key import ParticipantKey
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
    """Run the demo, printing each step after it has happened."""
    sessions, teller = stage.sessions, stage.teller
    sponsor, site, committee, _ = sessions

    teller.heading("The trial's roles and its randomisation")
    trial = await _begin(sessions)
    teller.tell(
        f"{INSTITUTIONS[SPONSOR]} starts a trial of two medicines. It and the {INSTITUTIONS[COMMITTEE]} each "
        f"commit a random seed. The {INSTITUTIONS[KEEPER]} receives both, generates the allocation list and "
        "commits to it. The list can no longer be changed, and neither the sponsor nor the hospital can "
        "predict an arm."
    )
    own = participant_key.new()
    await stage.refused(client.consent(site, await _consent(site, own, trial, form=2)), *EXPECTED_ERRORS)
    teller.tell("That consent was rejected because the ethics committee has not approved its form.")

    with tempfile.TemporaryDirectory() as folder:
        async with SiteLog(Path(folder) / "north.book") as book:
            slips = await _enrol(stage, trial, book)
            await _night(stage, trial, slips, Path(folder) / "desk")
            await _leave(stage, book, slips)
            await client.record(site, trial, book)

    teller.heading("Data lock, unblinding and the report")
    await client.register(sponsor, trial, b"{}", [OUTCOME])
    await client.lock(sponsor, trial)
    await stage.refused(client.reveal(sponsor, trial), *EXPECTED_ERRORS)
    await client.plan(sponsor, trial, b"We compare the means.")
    for session in (sponsor, committee):
        await client.reveal(session, trial)
    found = await unblinded.check(site, trial)
    teller.tell("With both seeds, anyone can verify the randomisation:")
    teller.answer(f"All {len(found.arms)} arms are those that follow from the seeds.", True)
    for row in await results.look(sponsor, trial):
        for arm, one in row.arms.items():
            teller.row(f"{row.what}, arm {letters([arm])}: {one.values} participants, mean {one.mean}")
    await stage.refused(
        client.report(sponsor, trial, b"They sleep better.", ["Hours of sleep"]), *EXPECTED_ERRORS
    )
    await client.report(sponsor, trial, b"One of them helps more.", [OUTCOME])
    teller.answer("The report matches the registered primary outcome.", True)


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


async def _enrol(stage: Stage, trial: bytes, book: SiteLog) -> dict[str, ParticipantKey]:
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
        "Each signs with a key for this trial only, so no name, identifier or date of birth is on the "
        f"ledger. Each gets the next position in the list. The {INSTITUTIONS[KEEPER]} dispenses the packs, "
        f"and {INSTITUTIONS[SITE]} cannot see the arms:"
    )
    await stage.refused(unblinded.arm(site, slips["Ada"].participant), *EXPECTED_ERRORS)
    return slips


async def _night(stage: Stage, trial: bytes, slips: dict[str, ParticipantKey], folder: Path) -> None:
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
        "Ben has taken an overdose. The emergency service unblinds him immediately, without needing a node:"
    )
    stage.teller.answer(f"Ben has arm {letters([opened.arm])}.", True)
    await client.unblind(keeper, folder)
    stage.teller.tell(
        "In the morning the unblinding is recorded. Everyone can see it, and the ethics committee can read "
        "the reason."
    )


async def _leave(stage: Stage, book: SiteLog, slips: dict[str, ParticipantKey]) -> None:
    site, committee = stage.sessions[SITE], stage.sessions[COMMITTEE]
    stage.teller.heading("Dan withdraws")
    until_ms = await committee.tip_ms() + DAY_MS
    await client.leave(committee, slips["Dan"].leave(committee.chain_id, until_ms=until_ms))
    stage.teller.tell(
        "He withdraws with his own key and gives no reason. His existing data is kept, and no more can be "
        "added:"
    )
    await stage.refused(
        data_entry.enter(site, book, slips["Dan"].participant, "pain", "4", by="Dr Lee"), *EXPECTED_ERRORS
    )
    await stage.refused(data_entry.correct(site, book, 1, "5", by="Dr Lee", reason=""), *EXPECTED_ERRORS)
    await data_entry.correct(site, book, 1, "5", by="Dr Lee", reason="misread")
    stage.teller.tell("A correction needs a reason, and the earlier value stays in the audit trail.")


async def _consent(site: Session, own: ParticipantKey, trial: bytes, form: int = 1) -> Carried[Consent]:
    until_ms = await site.tip_ms() + DAY_MS
    return own.consent(site.chain_id, trial, site.identity, form, until_ms=until_ms)
