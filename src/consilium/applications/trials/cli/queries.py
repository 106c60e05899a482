"""The `consilium trials` commands that read and verify a trial, and those that participants use from home."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from consilium.appkit import (
    Answer,
    Node,
    Report,
    anybody,
    argument,
    committed,
    example,
    group,
    identity_id,
    option,
    options,
    signed,
    table,
    tag_reports,
    unsigned,
    variant,
    when,
)
from consilium.applications.trials.cli import output, parsers
from consilium.applications.trials.cli.parsers import CodeArgument, FormOption, TrialArgument
from consilium.applications.trials.client import (
    data_entry,
    national_identifiers,
    queries,
    results,
    safety,
    unblinded,
)
from consilium.applications.trials.contract import documents, version_2
from consilium.applications.trials.contract.trial import drawing_of
from consilium.applications.trials.errors import CODE_NOT_CURRENT
from consilium.applications.trials.formats import randomisation_file
from consilium.applications.trials.model import audit_trail, participant_key, random_draw
from consilium.client import Session, carry, write_new
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

app = group()


@app.command("show", epilog=example("consilium trials show 9f3e… --node demo/node-1"))
@unsigned
async def show(session: Session, trial: TrialArgument) -> Answer:
    """Show a trial's organisers, its progress and publicly verifiable facts about it."""
    overview = await queries.look(session, trial)
    registrations = await queries.registrations(session, trial)
    reactions = await queries.reactions(session, trial)
    return output.format_trial(overview, registrations, reactions, await session.tip_ms())


@app.command("data", epilog=example("consilium trials data 9f3e… node-1 --node demo/node-0"))
@signed(by=anybody)
async def data(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    site: Annotated[bytes, argument("SITE", "The site whose data to read.", parser=identity_id)],
    history: Annotated[bool, option("--history", "Include the earlier values that were corrected.")] = False,
) -> Answer:
    """Read a site's data as sponsor, monitor or the site itself, verified as complete against the ledger."""
    entries = await data_entry.read(session, trial, site)
    await parsers.log_data_read(session, chosen, trial, site, {entry.participant for entry in entries})
    shown_entries = entries if history else audit_trail.current(entries)
    json_output = [
        {
            "entry": entry.number,
            "participant": entry.participant.hex(),
            "what": entry.what,
            "value": entry.value,
            "of": entry.of,
            "reason": entry.reason,
            "by": entry.by,
            "at_ms": entry.at_ms,
            "is_signed": entry.key is not None,
        }
        for entry in shown_entries
    ]
    rows = [
        (
            entry.number,
            entry.participant.hex(),
            entry.what,
            entry.value,
            entry.of or "",
            entry.reason,
            entry.by,
            when(entry.at_ms),
        )
        for entry in shown_entries
    ]
    columns = ("entry", "participant", "what", "value", "corrects", "reason", "by", "at")
    return Answer(json_output, table(f"{len(shown_entries)} values", columns, rows))


@app.command("results", epilog=example("consilium trials results 9f3e… --node demo/node-3"))
@signed(by=anybody)
async def results_(session: Session, trial: TrialArgument) -> Answer:
    """Show results by arm: to the monitors during the trial, and to the sponsor after unblinding.

    A measurement gets a mean only if all its values are unambiguous numbers in the same unit.
    """
    return output.results(await results.look(session, trial))


@app.command("safety", epilog=example("consilium trials safety 9f3e… --node demo/node-2"))
@signed(by=anybody)
async def safety_(session: Session, trial: TrialArgument) -> Answer:
    """Show serious adverse reactions with their reporting deadlines, and emergency unblindings.

    The ethics committee also sees the reports and the reasons.
    """
    return output.safety(await safety.look(session, trial), await session.tip_ms())


@app.command(
    "check",
    epilog=example(
        "consilium trials check 9f3e… --node demo/node-1",
        "consilium trials check 9f3e… --out randomisation.json --node demo/node-1",
    ),
)
@unsigned
async def check(
    session: Session,
    trial: TrialArgument,
    out: Annotated[
        Path | None,
        variant(
            options.OutFile, "Write the seeds, arms and algorithm to a file for independent verification."
        ),
    ] = None,
) -> Answer:
    """Verify a trial's randomisation by repeating it from the public seeds."""
    verification = await unblinded.check(session, trial)
    json_output: dict[str, Any] = {
        "root": verification.root.hex(),
        "arms": {
            participant_id.hex(): randomisation_file.letters([arm])
            for participant_id, arm in verification.arms.items()
        },
    }
    if out is not None:
        overview = await queries.look(session, trial)
        seeds = await queries.seeds(session, overview.trial, trial)
        file_text = randomisation_file.write(
            drawing_of(overview.trial).design,
            verification.root,
            [seed.commitment for seed in seeds],
            [seed.seed for seed in seeds if seed.seed is not None],
            verification.places,
        )
        write_new(out, file_text.encode())
        json_output["file"] = str(out)
    return Answer(json_output, f"all {len(verification.arms)} arms are those that follow from both seeds")


@app.command(
    "lots",
    epilog=example(
        "consilium trials lots 25 --draw 10 --source 9319 --source 2,5,12,8,10 --node demo/node-0"
    ),
)
@unsigned
async def lots_(
    session: Session,
    among: Annotated[int, argument("N", "The number of candidates.", min=1, max=1_000_000)],
    source: Annotated[
        list[str],
        option(
            "--source N,N", "Unpredictable public numbers, such as lottery results. Repeat for each source."
        ),
    ],
    draw: Annotated[int, option("--draw N", "The number to select.", min=1, max=10_000)] = 1,
) -> Answer:
    """Make a verifiable random selection, such as the sites that monitors visit (RFC 3797)."""
    try:
        sources = [[int(number) for number in source_text.split(",")] for source_text in source]
    except ValueError:
        raise Refused("cli.bad_value", "--source takes numbers with commas between them") from None
    selected_numbers = [selected_number for _, selected_number in random_draw.draw(among, draw, sources)]
    return Answer(
        {"chosen": selected_numbers, "key": random_draw.key_of(sources).decode()},
        " ".join(map(str, selected_numbers)),
    )


# --- participants, from home ------------------------------------------------------------------------------------------


@app.command("mine", epilog=example("consilium trials mine TRIAL-… --node https://node.example"))
@unsigned
async def mine(session: Session, code: CodeArgument) -> Answer:
    """Show which consent form you signed for your trial, and whether a newer form or a new code is waiting."""
    key = participant_key.read(code)
    participant_id, participant = await queries.participant_for_key(session, key)
    progress, now_ms = await queries.course(session, participant.trial), await session.tip_ms()
    current_form, forms = (
        documents.in_force(progress, now_ms),
        await queries.forms(session, participant.trial),
    )
    json_output: dict[str, Any] = {
        "trial": participant.trial.hex(),
        "state": participant.state,
        "signed": participant.form,
    }
    message = f"You have signed form {participant.form}."
    if participant.state == "left":
        return Answer(json_output, "You have left the trial. No more data is collected about you.")
    replacement = await queries.waiting_replacement(session, participant_id)
    if replacement is not None and key.signing.public in (replacement.key, participant.key):
        json_output["new_code_from_ms"] = replacement.ready_ms
        message += f" Your site has issued a new code. {output.waiting_code(replacement)}"
        if key.signing.public == participant.key:
            message += " If you did not ask for it, run `consilium trials veto`."
    elif key.signing.public != participant.key:
        json_output["is_code_valid"] = False
        message = (
            f"This code is no longer valid. Another code has signed form {participant.form} for you. If you did not "
            "ask for a new code, tell the trial's ethics committee."
        )
        if await queries.is_old_key(session, participant_id, key.signing.public):
            json_output["can_leave"] = True
            message += " This code can still end your consent and withdraw you: run `consilium trials leave`."
        return Answer(json_output, message)
    if current_form is not None and current_form.form != participant.form:
        document_digest = forms[current_form.form].document.hex()
        json_output |= {
            "newer": current_form.form,
            "sign_by_ms": current_form.again_by_ms,
            "document": document_digest,
        }
        deadline_text = (
            ""
            if current_form.again_by_ms is None
            else f" Sign it by {when(current_form.again_by_ms)}, or leave."
        )
        message += (
            f" Form {current_form.form} is in force now: "
            f"`consilium documents get {document_digest}`.{deadline_text}"
        )
    return Answer(json_output, message)


@app.command("renew", epilog=example("consilium trials renew TRIAL-… --node https://node.example"))
@unsigned
async def renew(session: Session, code: CodeArgument, form: FormOption = None) -> Answer:
    """Sign the trial's current consent form from home with your participant code.

    Read the form first: `mine` tells you where to get it.
    """
    key = participant_key.read(code)
    participant_id, participant = await queries.participant_for_key(session, key)
    now_ms = await session.tip_ms()
    form = queries.form_to_sign(await queries.course(session, participant.trial), form, now_ms)
    until_ms = now_ms + DAY_MS
    signed_consent = key.consent(
        session.chain_id,
        participant.trial,
        participant.site,
        form,
        until_ms=until_ms,
        participant=participant_id,
    )
    transaction = await carry(session.rpc, [signed_consent])
    json_output = {"form": form, **committed(transaction)}
    replacement = await queries.waiting_replacement(session, participant_id)
    if replacement is not None and replacement.key == key.signing.public:
        json_output["valid_from_ms"] = replacement.ready_ms
        return Answer(json_output, f"You have signed form {form}. {output.waiting_code(replacement)}")
    return Answer(json_output, f"you have consented to form {form}")


@app.command("veto", epilog=example("consilium trials veto TRIAL-… --node https://node.example"))
@unsigned
async def veto(session: Session, code: CodeArgument) -> Answer:
    """Cancel a new participant code that your site has issued without your request, and keep your own."""
    key = participant_key.read(code)
    participant_id, _ = await queries.participant_for_key(session, key)
    replacement = await queries.waiting_replacement(session, participant_id)
    if replacement is None:
        raise version_2.NO_REPLACEMENT(participant_id.hex())
    until_ms = await session.tip_ms() + DAY_MS
    signed_veto = key.veto(session.chain_id, replacement.key, until_ms=until_ms, participant=participant_id)
    transaction = await carry(session.rpc, [signed_veto])
    return Answer(committed(transaction), "the new code is cancelled, and your code stays valid")


@app.command(
    "replace-code", epilog=example("consilium trials replace-code TRIAL-… --node https://node.example")
)
@unsigned
async def replace_code(session: Session, report: Report, code: CodeArgument) -> Answer:
    """Replace your participant code with a new one that your site never sees. Run this on your own computer.

    The old code can then only withdraw you from the trial.
    """
    key, new_key = participant_key.read(code), participant_key.new()
    participant_id, participant = await queries.participant_for_key(session, key)
    if key.signing.public != participant.key:
        raise CODE_NOT_CURRENT(participant_id.hex())
    until_ms = await session.tip_ms() + DAY_MS
    signed_replacement = key.replace_code(
        session.chain_id, new_key.signing.public, until_ms=until_ms, participant=participant_id
    )
    # The replacement may commit although the node's answer is lost.
    report.note(f"If this command fails, keep both codes and try them with `trials mine`: {new_key.code}")
    transaction = await carry(session.rpc, [signed_replacement])
    return Answer(
        {"code": new_key.code, **committed(transaction)}, f"Your new private participant code: {new_key.code}"
    )


@app.command("leave", epilog=example("consilium trials leave TRIAL-… --node https://node.example"))
@unsigned
async def leave(session: Session, code: CodeArgument) -> Answer:
    """Leave the trial from home with your participant code. You do not need to give a reason.

    Data that has already been recorded is kept, and no more is added.
    """
    return await _withdraw(session, code)


@app.command(
    "leave-with-old-code",
    epilog=example("consilium trials leave-with-old-code TRIAL-… --node https://node.example"),
)
@unsigned
async def leave_with_old_code(session: Session, code: CodeArgument) -> Answer:
    """Leave the trial with a code that has been replaced. `consilium trials leave` accepts such a code too."""
    return await _withdraw(session, code)


async def _withdraw(session: Session, code: str) -> Answer:
    key = participant_key.read(code)
    participant_id, participant = await queries.participant_for_key(session, key)
    if participant.state == "left":
        return Answer(
            {"left_ms": participant.since_ms}, f"you left the trial at {when(participant.since_ms)}"
        )
    is_old_key = await queries.is_old_key(session, participant_id, key.signing.public)
    sign_withdrawal = key.leave_with_old_code if is_old_key else key.leave
    signed_withdrawal = sign_withdrawal(
        session.chain_id, until_ms=await session.tip_ms() + DAY_MS, participant=participant_id
    )
    transaction = await carry(session.rpc, [signed_withdrawal])
    return Answer(committed(transaction), "you have left the trial")


@app.command("lookups", epilog=example("consilium trials lookups TRIAL-… --node https://node.example"))
@unsigned
async def lookups(session: Session, code: CodeArgument) -> Answer:
    """List the sites that learned from your national identifier that you are or were in the trial."""
    return tag_reports.lookups(await national_identifiers.lookups(session, participant_key.read(code)))


@app.command("unlink", epilog=example("consilium trials unlink TRIAL-… --node https://node.example"))
@unsigned
async def unlink(session: Session, code: CodeArgument) -> Answer:
    """Destroy the link from your national identifier to the trial, after you have left or the trial has ended.

    The list of lookups is deleted with it.
    """
    return tag_reports.unlinked(await national_identifiers.unlink(session, participant_key.read(code)))
