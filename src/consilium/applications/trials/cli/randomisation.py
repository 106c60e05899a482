"""The `consilium trials` commands for randomisation, allocation and unblinding."""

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
from consilium.applications.trials.client import emergency, unblinded
from consilium.applications.trials.contract.randomisation import RANDOMISED
from consilium.applications.trials.formats.randomisation_file import letters
from consilium.client import EventCursor, Session

app = group()

Folder = Annotated[Path, option("--folder DIR", "The emergency unblinding service's folder.")]


@app.command("commit", epilog=example("consilium trials commit 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def commit(session: Session, trial: TrialArgument) -> Answer:
    """Commit to a randomisation seed, as one of the trial's two seed providers.

    The seed is derived from your wallet and encrypted for the unblinded statistician.
    """
    return Answer(committed(await client.commit(session, trial)), "the seed is committed")


@app.command("draw", epilog=example("consilium trials draw 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def draw(session: Session, trial: TrialArgument) -> Answer:
    """Generate the allocation list from both seeds and commit to it, as the unblinded statistician.

    Participants can be enrolled after this.
    """
    return Answer(
        committed(await client.draw(session, trial)), "the allocation list is committed and cannot be changed"
    )


@app.command("assign", epilog=example("consilium trials assign 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def assign(
    session: Session,
    report: Report,
    trial: TrialArgument,
    again: Annotated[
        list[str] | None, option("--again ID", "Resend the allocation of this participant.")
    ] = None,
    follow: Annotated[
        bool, option("--follow", "Keep running and send each new allocation immediately.")
    ] = False,
) -> Answer:
    """Send new allocations to the pharmacies and the emergency service, as the unblinded statistician."""
    resend_ids = [identifier("a participant's id")(id_text) for id_text in again or ()]
    cursor = await EventCursor.from_now(session.rpc, [RANDOMISED.name], trial)
    assigned_ids = await client.assign(session, trial, resend_ids)
    if follow:
        report.note(
            f"{len(assigned_ids)} allocations sent. Each new one is sent as soon as a participant is randomised."
        )
        async with aclosing(cursor.follow()) as events:
            async for _ in events:
                assigned_ids += await client.assign(session, trial)
    return Answer(
        {"participants": [participant_id.hex() for participant_id in assigned_ids]},
        f"{len(assigned_ids)} allocations sent",
    )


@app.command("interim", epilog=example("consilium trials interim 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def interim(session: Session, trial: TrialArgument) -> Answer:
    """Send all allocations so far to the monitors only, as the unblinded statistician."""
    return Answer(
        committed(await client.interim(session, trial)), "the monitors have received all allocations so far"
    )


@app.command("reveal", epilog=example("consilium trials reveal 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def reveal(
    session: Session,
    trial: TrialArgument,
    seeder: Annotated[
        bytes | None,
        option(
            "--of WHO",
            "As the unblinded statistician, reveal the seed of a provider that fails to.",
            parser=identity_id,
        ),
    ] = None,
) -> Answer:
    """Reveal your seed after the data lock and the final analysis plan.

    With both seeds, anyone can verify the randomisation.
    """
    return Answer(committed(await client.reveal(session, trial, seeder)), "the seed is revealed")


@app.command("arm", epilog=example("consilium trials arm 5b0c… --node demo/node-3"))
@signed(by=anybody)
async def arm(session: Session, participant: ParticipantArgument) -> Answer:
    """Show a participant's arm to an authorised recipient, verified against the committed allocation list."""
    allocation = await unblinded.arm(session, participant)
    json_output = {"participant": participant.hex(), "arm": letters([allocation.arm])}
    return Answer(json_output, f"arm {letters([allocation.arm])}")


# --- emergencies ------------------------------------------------------------------------------------------------------


@app.command("stock", epilog=example("consilium trials stock 9f3e… --folder desk --node demo/node-3"))
@signed(by=anybody)
async def stock(session: Session, trial: TrialArgument, folder: Folder) -> Answer:
    """Copy new encrypted allocations to the emergency folder, so that `open` works without a node.

    Run it regularly, for example every night.
    """
    count = await emergency.stock(session, trial, folder)
    return Answer({"new": count}, f"{count} new allocations in {folder}")


@app.command(
    "open", epilog=example("consilium trials open 5b0c… --reason overdose --folder desk --node demo/node-3")
)
@signed(by=anybody)
async def open_(
    session: Session, participant: ParticipantArgument, folder: Folder, reason: Reason = ""
) -> Answer:
    """Unblind one participant immediately in an emergency.

    The unblinding is logged in the folder. Record it on the ledger afterwards with `unblind`.
    """
    allocation = emergency.open_now(folder, session.wallet, participant, reason, wall_ms())
    json_output = {"participant": participant.hex(), "arm": letters([allocation.arm])}
    return Answer(
        json_output,
        f"arm {letters([allocation.arm])}. When there is time, record this with `consilium trials unblind`",
    )


@app.command("unblind", epilog=example("consilium trials unblind --folder desk --node demo/node-3"))
@signed(by=anybody)
async def unblind(session: Session, folder: Folder) -> Answer:
    """Record emergency unblindings on the ledger with their hour. Reasons are encrypted for the ethics committee."""
    recorded_ids = await client.unblind(session, folder)
    return Answer(
        {"participants": [participant_id.hex() for participant_id in recorded_ids]},
        f"{len(recorded_ids)} unblindings recorded",
    )
