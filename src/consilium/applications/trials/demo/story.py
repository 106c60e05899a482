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
    sessions, narrator = stage.sessions, stage.teller
    sponsor, site, committee, _ = sessions

    narrator.heading("The trial's roles and its randomisation")
    trial_id = await _begin(sessions)
    narrator.tell(
        f"{INSTITUTIONS[SPONSOR]} starts a trial of two medicines. It and the {INSTITUTIONS[COMMITTEE]} each "
        f"commit a random seed. The {INSTITUTIONS[KEEPER]} receives both, generates the allocation list and "
        "commits to it. The list can no longer be changed, and neither the sponsor nor the hospital can "
        "predict an arm."
    )
    key = participant_key.new()
    await stage.refused(client.consent(site, await _consent(site, key, trial_id, form=2)), *EXPECTED_ERRORS)
    narrator.tell("That consent was rejected because the ethics committee has not approved its form.")

    with tempfile.TemporaryDirectory() as folder:
        async with SiteLog(Path(folder) / "north.book") as site_log:
            keys_by_name = await _enrol(stage, trial_id, site_log)
            await _unblind_in_emergency(stage, trial_id, keys_by_name, Path(folder) / "desk")
            await _leave(stage, site_log, keys_by_name)
            await client.record(site, trial_id, site_log)

    narrator.heading("Data lock, unblinding and the report")
    await client.register(sponsor, trial_id, b"{}", [OUTCOME])
    await client.lock(sponsor, trial_id)
    await stage.refused(client.reveal(sponsor, trial_id), *EXPECTED_ERRORS)
    await client.plan(sponsor, trial_id, b"We compare the means.")
    for session in (sponsor, committee):
        await client.reveal(session, trial_id)
    verification = await unblinded.check(site, trial_id)
    narrator.tell("With both seeds, anyone can verify the randomisation:")
    narrator.answer(f"All {len(verification.arms)} arms are those that follow from the seeds.", True)
    for row in await results.look(sponsor, trial_id):
        for arm, summary in row.arms.items():
            narrator.row(
                f"{row.what}, arm {letters([arm])}: {summary.values} participants, mean {summary.mean}"
            )
    await stage.refused(
        client.report(sponsor, trial_id, b"They sleep better.", ["Hours of sleep"]), *EXPECTED_ERRORS
    )
    await client.report(sponsor, trial_id, b"One of them helps more.", [OUTCOME])
    narrator.answer("The report matches the registered primary outcome.", True)


async def _begin(sessions: Sequence[Session]) -> bytes:
    sponsor, site, committee, statistician = sessions
    statistician_id = statistician.identity
    randomisation_setup = Drawing(
        Design([1, 1], [4], 1, 40),
        [sponsor.identity, committee.identity],
        statistician_id,
        statistician_id,
        statistician_id,
        True,
    )
    trial_id, _ = await client.begin(sponsor, committee.identity, randomisation_setup, numbered=False)
    await client.admit(sponsor, trial_id, site.identity, statistician_id)
    for document_kind, content in (("protocol", b"Two medicines, 12 weeks."), ("form", FORM)):
        version, _ = await client.submit(sponsor, trial_id, document_kind, content)  # type: ignore[arg-type]
        await client.approve(committee, trial_id, document_kind, version)  # type: ignore[arg-type]
    for session in (sponsor, committee):
        await client.commit(session, trial_id)
    await client.draw(statistician, trial_id)
    return trial_id


async def _enrol(stage: Stage, trial_id: bytes, site_log: SiteLog) -> dict[str, ParticipantKey]:
    site, statistician = stage.sessions[SITE], stage.sessions[KEEPER]
    stage.teller.heading("Four people take part")
    keys_by_name = {name: participant_key.new() for name in PAIN}
    for name, key in keys_by_name.items():
        await client.consent(site, await _consent(site, key, trial_id))
        await client.enrol(site, key.participant)
        await client.randomise(site, key.participant)
        await site_log.save_person(Person(participant=key.participant, name=name))
        await data_entry.enter(site, site_log, key.participant, "pain", PAIN[name], by="Dr Lee")
    await client.assign(statistician, trial_id)
    stage.teller.tell(
        "Each signs with a key for this trial only, so no name, identifier or date of birth is on the "
        f"ledger. Each gets the next position in the list. The {INSTITUTIONS[KEEPER]} dispenses the packs, "
        f"and {INSTITUTIONS[SITE]} cannot see the arms:"
    )
    await stage.refused(unblinded.arm(site, keys_by_name["Ada"].participant), *EXPECTED_ERRORS)
    return keys_by_name


async def _unblind_in_emergency(
    stage: Stage, trial_id: bytes, keys_by_name: dict[str, ParticipantKey], folder: Path
) -> None:
    statistician = stage.sessions[KEEPER]
    stage.teller.heading("An emergency at night")
    await emergency.stock(statistician, trial_id, folder)
    allocation = await asyncio.to_thread(
        emergency.open_now,
        folder,
        statistician.wallet,
        keys_by_name["Ben"].participant,
        "overdose: the antidote depends on the arm",
        statistician.clock_ms,
    )
    stage.teller.tell(
        "Ben has taken an overdose. The emergency service unblinds him immediately, without needing a node:"
    )
    stage.teller.answer(f"Ben has arm {letters([allocation.arm])}.", True)
    await client.unblind(statistician, folder)
    stage.teller.tell(
        "In the morning the unblinding is recorded. Everyone can see it, and the ethics committee can read "
        "the reason."
    )


async def _leave(stage: Stage, site_log: SiteLog, keys_by_name: dict[str, ParticipantKey]) -> None:
    site, committee = stage.sessions[SITE], stage.sessions[COMMITTEE]
    stage.teller.heading("Dan withdraws")
    until_ms = await committee.tip_ms() + DAY_MS
    await client.leave(committee, keys_by_name["Dan"].leave(committee.chain_id, until_ms=until_ms))
    stage.teller.tell(
        "He withdraws with his own key and gives no reason. His existing data is kept, and no more can be "
        "added:"
    )
    await stage.refused(
        data_entry.enter(site, site_log, keys_by_name["Dan"].participant, "pain", "4", by="Dr Lee"),
        *EXPECTED_ERRORS,
    )
    await stage.refused(data_entry.correct(site, site_log, 1, "5", by="Dr Lee", reason=""), *EXPECTED_ERRORS)
    await data_entry.correct(site, site_log, 1, "5", by="Dr Lee", reason="misread")
    stage.teller.tell("A correction needs a reason, and the earlier value stays in the audit trail.")


async def _consent(site: Session, key: ParticipantKey, trial_id: bytes, form: int = 1) -> Carried[Consent]:
    until_ms = await site.tip_ms() + DAY_MS
    return key.consent(site.chain_id, trial_id, site.identity, form, until_ms=until_ms)
