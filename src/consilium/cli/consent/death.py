"""`consilium death`: attest, veto and reverse a patient's death, and name an executor."""

from __future__ import annotations

from typing import Annotated, Any, Final

from consilium.appkit.cli import completion, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, when
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, duration_option, option, variant
from consilium.appkit.cli.signing import anybody, committed, institution, signed
from consilium.cli.consent.commands import class_codes
from consilium.client.events import wait_until_visible
from consilium.client.operations.consent import death
from consilium.client.operations.records.records import class_map_from
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.contracts.access.death import EXECUTOR_DAYS_MAX
from consilium.contracts.kernel.classes import GENERAL, NAMES

EXECUTOR_DAYS: Final = 365

app = group()


def _describe(status: death.DeathStatus) -> str:
    if status.stage == "living":
        return "no institution attests a death"
    text = f"the death is attested by {' and '.join(attester.hex() for attester in status.attesters)}"
    if status.effective_ms is None:
        text += "; a second institution must attest it"
    elif status.stage == "pending":
        text += f"; it takes effect at {when(status.effective_ms)}, unless the patient vetoes it"
    else:
        text += f"; it took effect at {when(status.effective_ms)}"
    if status.objector is not None:
        text += f"\n{status.objector.hex()} has asked to reverse it; a second institution must agree"
    return text


async def _report(session: Session, patient: bytes, commit: Committed | None = None) -> Answer:
    """Report the patient's status, including the effect of a committed transaction."""
    if commit is not None:
        await wait_until_visible(session.rpc)
    status = await death.status(session, patient)
    json_output: dict[str, Any] = {
        "patient": patient.hex(),
        "stage": status.stage,
        "attesters": [attester.hex() for attester in status.attesters],
        "effective_ms": status.effective_ms,
        "objector": None if status.objector is None else status.objector.hex(),
        "executor": None,
        **({} if commit is None else committed(commit)),
    }
    executor_choice = status.executor
    if executor_choice is None:
        return Answer(json_output, f"{_describe(status)}\nthe patient has no executor")
    compartments = (
        None
        if executor_choice.compartments is None
        else [compartment.hex() for compartment in executor_choice.compartments]
    )
    json_output["executor"] = {
        "identity": executor_choice.executor.hex(),
        "compartments": compartments,
        "days": executor_choice.days,
    }
    return Answer(
        json_output,
        f"{_describe(status)}\nthe executor is {executor_choice.executor.hex()}, for {executor_choice.days} days",
    )


@app.command("attest", epilog=example("consilium death attest --node demo/node-0 --patient 5b0c…"))
@signed(by=institution)
async def attest(session: Session, patient: options.Patient) -> Answer:
    """Attest a patient's death on behalf of the node's institution.

    The death takes effect 14 days after a second institution attests it, unless the patient vetoes it.
    """
    return await _report(session, patient, await death.attest(session, patient))


@app.command("veto", epilog=example("consilium death veto --node demo/node-0 --wallet ada.wallet"))
@signed(by=anybody)
async def veto(
    session: Session,
    patient: Annotated[
        bytes | None, variant(options.Patient, "The patient, if a guardian signs.", show_default="the signer")
    ] = None,
) -> Answer:
    """Cancel all attestations of your death, even if it has taken effect."""
    return await _report(session, patient or session.identity, await death.veto(session, patient))


@app.command("reverse", epilog=example("consilium death reverse --node demo/node-0 --patient 5b0c…"))
@signed(by=institution)
async def reverse(session: Session, patient: options.Patient) -> Answer:
    """Reverse a death that was attested in error, and restore the earlier permissions.

    If the node's institution did not attest the death, a second institution must also reverse it.
    """
    return await _report(session, patient, await death.reverse(session, patient))


@app.command(
    "name-executor",
    epilog=example("consilium death name-executor 9f3e… --node demo/node-0 --wallet ada.wallet --days 365"),
)
@signed(by=anybody)
async def name_executor(
    session: Session,
    executor: Annotated[bytes, argument("ID", "The executor's own patient account.", parser=identity_id)],
    days: Annotated[
        int,
        duration_option(
            "--days", "How long the access lasts after the death.", "days", min=1, max=EXECUTOR_DAYS_MAX
        ),
    ] = EXECUTOR_DAYS,
    classes: Annotated[
        list[str] | None,
        option(
            "--class NAME",
            f"A sensitivity category to share: {', '.join(NAMES.values())}, or all. Repeatable.",
            autocompletion=completion.classes,
            show_default=NAMES[GENERAL],
        ),
    ] = None,
) -> Answer:
    """Name the person who may read your records after your death. This replaces an earlier choice."""
    codes = class_codes(classes or [NAMES[GENERAL]])
    if codes is None:
        commit = await death.name_executor(session, executor, days=days, compartments="everything")
    elif list(codes) == [GENERAL]:
        commit = await death.name_executor(session, executor, days=days)
    else:
        class_map = await class_map_from(session, session.wallet)
        compartments = sorted({class_map.compartment(code) for code in codes})
        commit = await death.name_executor(session, executor, days=days, compartments=compartments)
    return await _report(session, session.identity, commit)


@app.command(
    "remove-executor",
    epilog=example("consilium death remove-executor --node demo/node-0 --wallet ada.wallet"),
)
@signed(by=anybody)
async def remove_executor(
    session: Session,
    patient: Annotated[
        bytes | None,
        variant(options.Patient, "The patient, if the executor resigns.", show_default="the signer"),
    ] = None,
) -> Answer:
    """Remove your executor, or resign as an executor."""
    return await _report(session, patient or session.identity, await death.remove_executor(session, patient))


@app.command("show", epilog=example("consilium death show --node demo/node-0 --patient 5b0c…"))
@signed(by=institution)
async def show(session: Session, patient: options.Patient) -> Answer:
    """Show who attests a patient's death, when it takes effect, and who the executor is."""
    return await _report(session, patient)
