"""`consilium trials commit`, `draw`, `assign`, `open` …: what those do who draw arms, keep them, and tell them."""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Report,
    anybody,
    committed,
    example,
    group,
    identifier,
    identity_id,
    option,
    signed,
    wall_ms,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli.parsers import ParticipantArgument, Reason, TrialArgument
from consilium.applications.trials.contract.randomisation import RANDOMISED
from consilium.applications.trials.formats.randomisation_file import letters
from consilium.applications.trials.operations import emergency, unblinded
from consilium.client import EventCursor, Session

app = group()

Folder = Annotated[Path, option("--folder DIR", "The emergency desk's folder.")]


@app.command("commit", epilog=example("consilium trials commit 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def commit(session: Session, trial: TrialArgument) -> Answer:
    """Give a seed, as one of the two institutions that the trial names. It follows from your wallet, and is sealed to
    the keeper."""
    return Answer(committed(await client.commit(session, trial)), "the seed is committed")


@app.command("draw", epilog=example("consilium trials draw 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def draw(session: Session, trial: TrialArgument) -> Answer:
    """Make the list of both seeds, as its keeper, and commit to it. Then people can be enrolled."""
    return Answer(committed(await client.draw(session, trial)), "the list stands, and cannot be changed")


@app.command("assign", epilog=example("consilium trials assign 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def assign(
    session: Session,
    report: Report,
    trial: TrialArgument,
    again: Annotated[list[str] | None, option("--again ID", "For whom it was lost.")] = None,
    follow: Annotated[
        bool, option("--follow", "Go on, and tell each arm within moments, until you stop it.")
    ] = False,
) -> Answer:
    """Tell pharmacies and emergency desk the arms of those who were randomised since the last time, as the keeper."""
    lost = [identifier("a participant's id")(one) for one in again or ()]
    cursor = await EventCursor.from_now(session.rpc, [RANDOMISED.name], trial)
    told = await client.assign(session, trial, lost)
    if follow:
        report.note(f"{len(told)} arms told. Each further one is told as soon as somebody is randomised.")
        async with aclosing(cursor.follow()) as events:
            async for _ in events:
                told += await client.assign(session, trial)
    return Answer({"participants": [one.hex() for one in told]}, f"{len(told)} arms told")


@app.command("interim", epilog=example("consilium trials interim 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def interim(session: Session, trial: TrialArgument) -> Answer:
    """Tell the monitors, and nobody else, all arms up to now, as the keeper."""
    return Answer(committed(await client.interim(session, trial)), "the monitors know the arms up to now")


@app.command("reveal", epilog=example("consilium trials reveal 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def reveal(
    session: Session,
    trial: TrialArgument,
    seeder: Annotated[
        bytes | None, option("--of WHO", "Whose seed, as the keeper, where they do not.", parser=identity_id)
    ] = None,
) -> Answer:
    """Reveal your seed, once the data is locked and the plan final. With both, anybody runs the randomisation again."""
    return Answer(committed(await client.reveal(session, trial, seeder)), "the seed is revealed")


@app.command("arm", epilog=example("consilium trials arm 5b0c… --node demo/node-3"))
@signed(by=anybody)
async def arm(session: Session, participant: ParticipantArgument) -> Answer:
    """Show what a participant gets, to whom the trial tells it: with the proof that it stood in the list."""
    found = await unblinded.arm(session, participant)
    value = {"participant": participant.hex(), "arm": letters([found.arm])}
    return Answer(value, f"arm {letters([found.arm])}")


# --- emergencies ------------------------------------------------------------------------------------------------------


@app.command("stock", epilog=example("consilium trials stock 9f3e… --folder desk --node demo/node-3"))
@signed(by=anybody)
async def stock(session: Session, trial: TrialArgument, folder: Folder) -> Answer:
    """Copy the sealed arms that are new into the emergency desk's folder: every night, say. Then `open` needs no
    node."""
    count = await emergency.stock(session, trial, folder)
    return Answer({"new": count}, f"{count} new ones in {folder}")


@app.command(
    "open", epilog=example("consilium trials open 5b0c… --reason overdose --folder desk --node demo/node-3")
)
@signed(by=anybody)
async def open_(
    session: Session, participant: ParticipantArgument, folder: Folder, reason: Reason = ""
) -> Answer:
    """Open one participant's blind in an emergency, at once. It is in the folder's log; `unblind` enters it
    afterwards."""
    found = emergency.open_now(folder, session.wallet, participant, reason, wall_ms())
    value = {"participant": participant.hex(), "arm": letters([found.arm])}
    return Answer(
        value, f"arm {letters([found.arm])}. Enter it when there is time: `consilium trials unblind`"
    )


@app.command("unblind", epilog=example("consilium trials unblind --folder desk --node demo/node-3"))
@signed(by=anybody)
async def unblind(session: Session, folder: Folder) -> Answer:
    """Enter on the ledger what the emergency desk opened, with its hour; the reason is sealed for the ethics
    committee."""
    entered = await client.unblind(session, folder)
    return Answer({"participants": [one.hex() for one in entered]}, f"{len(entered)} openings entered")
