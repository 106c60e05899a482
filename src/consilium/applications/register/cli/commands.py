"""The `consilium register` commands for the trial registry. Reading needs no wallet."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    ExitStatus,
    argument,
    committed,
    digits,
    example,
    group,
    institution,
    option,
    options,
    reported,
    signed,
    unsigned,
    wall_ms,
    when,
)
from consilium.applications.register import client, contract
from consilium.applications.register.cli import output, parsers
from consilium.applications.register.client import SubmissionResult, commitments
from consilium.applications.register.client.queries import TrialHistory
from consilium.applications.register.contract import Paper
from consilium.applications.register.errors import NOT_IN_FORM, UNREAD
from consilium.applications.register.formats import readers
from consilium.applications.register.formats.readers import Form
from consilium.applications.register.model import dates, registration
from consilium.applications.register.model.registry_numbers import number_of
from consilium.client import Session, free_path, read_given, write_new
from consilium.ledger.api import verify_receipt

app = group()

TrialArgument = Annotated[
    str, argument("TRIAL", "The trial's registry number, or the first digits of its id.")
]
VersionArgument = Annotated[int, argument("VERSION", "A version number, as listed by `show`.", min=1)]
FileArgument = Annotated[Path, argument("FILE", "The file.")]
PaperOption = Annotated[Paper, option("--as", "The type of document.")]
CodeOption = Annotated[
    bytes | None,
    option(
        "--code CODE",
        "The verification code that the trial's owner gave you with the file.",
        parser=digits(commitments.CODE_BYTES, "a code"),
    ),
]


def _read_files(paths: list[Path]) -> list[bytes]:
    return [read_given(path, readers.FILE_BYTES_MAX) for path in paths]


# --- readers ----------------------------------------------------------------------------------------------------------


@app.command(
    "show",
    epilog=example(
        "consilium register show NCT04523987 --node demo/node-1",
        "consilium register show 5b0c --node https://node.example",
    ),
)
@unsigned
async def show(session: Session, trial: TrialArgument) -> Answer:
    """Show a trial's current registration, its approvals and its history.

    The output says whether it was registered before it started and whether its primary outcome changed. If several
    trials match, they are listed.
    """
    histories = await parsers.trials(session.rpc, trial)
    return (
        output.format_details(histories)
        if len(histories) == 1 or number_of(trial)
        else output.format_search_results(histories)
    )


@app.command(
    "find",
    epilog=example(
        "consilium register find sepsis --node demo/node-1", "consilium register find --node demo/node-1"
    ),
)
@unsigned
async def find(
    session: Session,
    text: Annotated[
        list[str] | None,
        argument(
            "[WORD...]",
            "Words from its title, condition, intervention or sponsor, or its number.",
            show_default="all trials",
        ),
    ] = None,
) -> Answer:
    """Find trials whose current registration contains all the given words."""
    return output.format_search_results(await client.find(session.rpc, " ".join(text or ())))


@app.command(
    "compare",
    epilog=example(
        "consilium register compare NCT04523987 --node demo/node-1",
        "consilium register compare NCT04523987 --from 1 --to 4 --node demo/node-1",
    ),
)
@unsigned
async def compare(
    session: Session,
    trial: TrialArgument,
    first: Annotated[
        int | None,
        option(
            "--from VERSION", "The earlier version.", min=1, show_default="each version with its predecessor"
        ),
    ] = None,
    last: Annotated[
        int | None, option("--to VERSION", "The later version.", min=1, show_default="the current one")
    ] = None,
) -> Answer:
    """Show the changes between versions, with the old and new text."""
    history = await parsers.trial(session.rpc, trial)
    return output.format_changes(history, parsers.steps(history, first, last))


@app.command(
    "check",
    epilog=example(
        "consilium register check protocol.pdf NCT04523987 --node demo/node-1",
        "consilium register check protocol.pdf 5b0c --code 3f9a… --node demo/node-1",
    ),
)
@unsigned
async def check(
    session: Session, file: FileArgument, trial: TrialArgument, code: CodeOption = None
) -> Answer:
    """Check whether, and when, a file was published or committed to for a trial. Exits with 1 if it was not."""
    content = read_given(file, readers.FILE_BYTES_MAX)
    history = await parsers.trial(session.rpc, trial)
    matching_versions = [history.said(number) for number in commitments.versions_of(history, content, code)]
    answer_json = {
        "trial": history.id.hex(),
        "versions": [
            {"version": details.number, "said_ms": details.version.said_ms} for details in matching_versions
        ],
    }
    if not matching_versions:
        code_advice = (
            "" if code else " If it is not published yet, ask its owner for the verification code (`--code`)."
        )
        return Answer(
            answer_json,
            f"{file} does not exactly match any version of this trial.{code_advice}",
            ExitStatus.REFUSED,
        )
    descriptions = [
        f"version {details.number}, recorded on {when(details.version.said_ms)}"
        for details in matching_versions
    ]
    return Answer(answer_json, f"{file} is {'; and '.join(descriptions)}.")


@app.command(
    "export",
    epilog=example(
        "consilium register export NCT04523987 --form r5 --out study.json --node demo/node-1",
        "consilium register export NCT04523987 --version 2 --out protocol.pdf --node demo/node-1",
    ),
)
@unsigned
async def export(
    session: Session,
    trial: TrialArgument,
    out: options.OutFile,
    form: Annotated[
        Form,
        option(
            "--form",
            "ctgov: the file as published (ClinicalTrials.gov JSON for registrations); xml: its older XML; "
            "tables: AACT's; r4, r5: FHIR.",
        ),
    ] = "ctgov",
    version: Annotated[
        int | None,
        option("--version", "The version to export.", min=1, show_default="the current registration"),
    ] = None,
) -> Answer:
    """Export a version of a registration, or a published protocol, to a file.

    The `tables` format writes two files whose names start with yours.
    """
    history = await parsers.trial(session.rpc, trial)
    details = history.said(version or (history.facts.current if history.facts else 1))
    merged_registration = next(
        (
            recorded_registration.registration
            for recorded_registration in history.heard
            if recorded_registration.version == details.number
        ),
        None,
    )
    if form == "ctgov" and (version is not None or merged_registration == details.registration):
        files = {"": await client.read(session.rpc, details)}
    elif merged_registration is not None:
        files = readers.written([merged_registration], form)
    else:
        raise contract.UNKNOWN(f"version {details.number} is not a readable registration")
    paths = [out if len(files) == 1 else free_path(f"{out}{suffix}") for suffix in files]
    for path, raw in zip(paths, files.values(), strict=True):
        write_new(path, raw)
    return Answer({"files": [str(path) for path in paths]}, f"written: {', '.join(map(str, paths))}")


@app.command(
    "receipt",
    epilog=example("consilium register receipt NCT04523987 1 --out first.receipt --node demo/node-1"),
)
@unsigned
async def receipt(
    session: Session, trial: TrialArgument, version: VersionArgument, out: options.OutFile
) -> Answer:
    """Write a proof of when a version was recorded, including the file's SHA-256.

    Anyone can check it offline with `consilium receipt verify`.
    """
    history = await parsers.trial(session.rpc, trial)
    trial_version = history.said(version).version
    key = contract.VERSIONS.key(history.id, contract.place_of(version))
    receipt_bytes = await session.rpc.state_receipt(key)
    verify_receipt(receipt_bytes, session.genesis, None)
    write_new(out, receipt_bytes)
    file_hash = "" if trial_version.file is None else trial_version.file.hex()
    answer_json = {
        "file": str(out),
        "trial": history.id.hex(),
        "version": version,
        "sha256": file_hash or None,
    }
    file_note = f", of a file with the SHA-256 {file_hash}" if file_hash else ", which is not published yet"
    return Answer(
        answer_json, f"{out} proves version {version}, recorded {when(trial_version.said_ms)}{file_note}"
    )


# --- trial owners -----------------------------------------------------------------------------------------------------


@app.command(
    "draft",
    epilog=example(
        "consilium register draft --title 'Walking after hip surgery' --sponsor 'North Hospital' "
        "--outcome 'Distance in 6 minutes; 12 weeks' --start 2027-03 --people 120 --out trial.json",
        "consilium register draft --from trial.json --status recruiting --start 2027-03-08 --out trial-2.json",
    ),
)
@reported
def draft(
    out: options.OutFile,
    source: Annotated[
        Path | None, option("--from FILE", "Copy all other fields from this registration.")
    ] = None,
    title: Annotated[str | None, option("--title", "The trial's title.")] = None,
    sponsor: Annotated[
        str | None, option("--sponsor", "The institution that is responsible for the trial.")
    ] = None,
    outcome: Annotated[
        list[str] | None,
        option("--outcome WHAT;WHEN", "A primary outcome measure and its time frame. Repeatable."),
    ] = None,
    secondary: Annotated[list[str] | None, option("--secondary WHAT;WHEN", "A secondary outcome.")] = None,
    status: Annotated[
        str | None,
        option(
            "--status",
            "The recruitment status, such as recruiting or completed.",
            show_default="not yet recruiting",
        ),
    ] = None,
    start: Annotated[str | None, option("--start DAY", "The start date: 2027-03-08, or 2027-03.")] = None,
    completion: Annotated[str | None, option("--completion DAY", "The primary completion date.")] = None,
    people: Annotated[int | None, option("--people", "The planned number of participants.", min=0)] = None,
    condition: Annotated[
        list[str] | None, option("--condition", "A condition that the trial studies.")
    ] = None,
    number: Annotated[
        str | None, option("--number", "The sponsor's or a registry's number for the trial.")
    ] = None,
) -> Answer:
    """Draft a registration file from options or another file. Review it, because entries are permanent."""
    base_registration = readers.read([read_given(source, readers.FILE_BYTES_MAX)])[0] if source else None
    today = dates.day_of(wall_ms())
    values_by_path = {
        "identificationModule.briefTitle": title,
        "identificationModule.orgStudyIdInfo": number and {"id": number},
        "sponsorCollaboratorsModule.leadSponsor": sponsor and {"name": sponsor},
        "statusModule.overallStatus": status,
        "statusModule.startDateStruct": parsers.expected(start, today),
        "statusModule.primaryCompletionDateStruct": parsers.expected(completion, today),
        "designModule.enrollmentInfo": None if people is None else {"count": people, "type": "ESTIMATED"},
        "conditionsModule.conditions": condition,
        "outcomesModule.primaryOutcomes": parsers.outcomes(outcome or ()),
        "outcomesModule.secondaryOutcomes": parsers.outcomes(secondary or ()),
    }
    new_registration = parsers.draft(base_registration, values_by_path, today)
    registration.require_complete(new_registration)
    write_new(out, registration.to_json(new_registration))
    return Answer({"file": str(out)}, f"{out}: review it, then run `consilium register enter {out}`")


@app.command(
    "enter",
    epilog=example(
        "consilium register enter trial.json --node demo/node-0",
        "consilium register enter studies.psv design_outcomes.psv --node demo/node-0",
    ),
)
@signed(by=institution)
async def enter(
    session: Session,
    files: Annotated[
        list[Path],
        argument(
            "FILE...",
            "From `draft`, ClinicalTrials.gov (JSON, XML, CSV), AACT (both tables) or a hospital's system (FHIR).",
        ),
    ],
) -> Answer:
    """Register trials as the responsible institution. Changes to a registered trial become a new version.

    Publication is permanent and cannot be withdrawn.
    """
    registrations = readers.read(_read_files(files), [str(path) for path in files])
    return output.format_submissions(
        list(zip(registrations, await client.enter(session, registrations), strict=True))
    )


@app.command(
    "amend",
    epilog=example("consilium register amend NCT04523987 protocol.pdf --as protocol --node demo/node-0"),
)
@signed(by=institution)
async def amend(
    session: Session, trial: TrialArgument, file: FileArgument, paper: PaperOption = "registration"
) -> Answer:
    """Publish a protocol, an analysis plan, a consent form or another registration, as the trial's next version."""
    if paper == "registration":
        content, media_type = read_given(file, readers.FILE_BYTES_MAX), client.JSON
    else:
        content, media_type = parsers.paper(file)
    history = await parsers.trial(session.rpc, trial, session.identity)
    submission = await client.amend(session, history.id, paper, content, media_type)
    return _version_answer(history.id, submission, f"{output.PAPERS[paper]} published")


@app.command(
    "commit",
    epilog=example(
        "consilium register commit protocol.pdf --as protocol --trial NCT04523987 --node demo/node-0",
        "consilium register commit plan.pdf --as plan --node demo/node-0",
    ),
)
@signed(by=institution)
async def commit(
    session: Session,
    file: FileArgument,
    paper: PaperOption = "protocol",
    trial: Annotated[
        str | None, option("--trial TRIAL", "The trial to add the version to.", show_default="a new one")
    ] = None,
) -> Answer:
    """Commit to a file without publishing it, so that you can later prove it existed today.

    Keep the file unchanged. Give the printed code, with the file, to reviewers such as the ethics committee.
    """
    content = _read_for_commitment(file, paper)
    history = None if trial is None else await parsers.trial(session.rpc, trial, session.identity)
    commitment = await client.commit(session, paper, content, history.id if history else None)
    answer_json = {
        "trial": commitment.trial.hex(),
        "version": commitment.version,
        "code": commitment.code.hex(),
        "is_new": commitment.is_new,
    }
    status_text = "committed" if commitment.is_new else "known already"
    return Answer(
        answer_json,
        f"{file}: {status_text}, as version {commitment.version} of trial {commitment.trial.hex()}\ncode: "
        f"{commitment.code.hex()}",
    )


@app.command(
    "open",
    epilog=example("consilium register open NCT04523987 protocol.pdf --node demo/node-0"),
)
@signed(by=institution)
async def open_(
    session: Session, trial: TrialArgument, file: FileArgument, code: CodeOption = None
) -> Answer:
    """Publish a file that you committed to earlier. Readers see the date of the commitment.

    You need the exact file, and either the signing key that committed to it or the code that `commit` printed.
    """
    content, media_type = parsers.paper(file)
    history = await parsers.trial(session.rpc, trial, session.identity)
    verification_code = code or commitments.code_of(session.wallet, history.id, content)
    version_numbers = commitments.versions_of(history, content, verification_code)
    if not version_numbers:
        raise contract.OTHER_FILE(f"{file} is not a version of {history.id.hex()}")
    transaction = await client.open(
        session, history.id, version_numbers[0], content, media_type, verification_code
    )
    commitment_time = when(history.said(version_numbers[0]).version.said_ms)
    return Answer(
        {"trial": history.id.hex(), "version": version_numbers[0], **committed(transaction)},
        f"{file}: version {version_numbers[0]} is now public, with its commitment of {commitment_time}",
    )


# --- ethics committees ------------------------------------------------------------------------------------------------


@app.command(
    "approve",
    epilog=example(
        "consilium register approve NCT04523987 1 --from 2026-03-02 --node demo/node-1",
        "consilium register approve 5b0c 2 --file protocol.pdf --code 3f9a… --node demo/node-1",
    ),
)
@signed(by=institution)
async def approve(
    session: Session,
    trial: TrialArgument,
    version: VersionArgument,
    from_day: Annotated[
        datetime | None,
        option(
            "--from DAY",
            "The date from which the approval is valid.",
            formats=["%Y-%m-%d"],
            show_default="today",
        ),
    ] = None,
    file: Annotated[
        Path | None, option("--file FILE", "The file that you reviewed, if the version is not published yet.")
    ] = None,
    code: CodeOption = None,
) -> Answer:
    """Publicly record that this institution, as an ethics committee, approved a version of a trial."""
    history = await parsers.trial(session.rpc, trial)
    details = history.said(version)
    if file is not None:
        if version not in commitments.versions_of(history, read_given(file, readers.FILE_BYTES_MAX), code):
            raise contract.OTHER_FILE(f"{file} is not version {version}")
    elif details.is_closed:
        raise UNREAD(f"version {version}, {output.PAPERS[details.version.paper]}")
    day = from_day.date() if from_day else dates.day_of(session.clock_ms)
    transaction = await client.approve(session, history.id, version, day)
    answer_json = {
        "trial": history.id.hex(),
        "version": version,
        "from_day": day.isoformat(),
        **committed(transaction),
    }
    message = (
        f"version {version} of {_trial_label(history)}, entered by {history.trial.owner.hex()}: "
        f"approved from {day}"
    )
    return Answer(answer_json, message)


@app.command("revoke", epilog=example("consilium register revoke NCT04523987 1 --node demo/node-1"))
@signed(by=institution)
async def revoke(session: Session, trial: TrialArgument, version: VersionArgument) -> Answer:
    """Revoke this institution's approval from now on. The history still shows it."""
    history = await parsers.trial(session.rpc, trial)
    transaction = await client.revoke(session, history.id, version)
    answer_json = {"trial": history.id.hex(), "version": version, **committed(transaction)}
    return Answer(
        answer_json, f"version {version} of {_trial_label(history)}: this institution's approval is revoked"
    )


def _trial_label(history: TrialHistory) -> str:
    return history.trial.numbers[0] if history.trial.numbers else history.id.hex()


def _read_for_commitment(file: Path, document_type: Paper) -> bytes:
    """Read a file exactly as it will later be published.

    Raises:
        Refused: `register.not_in_form` if a registration is not in the canonical form that `draft` writes.
    """
    content, _ = parsers.paper(file)
    if document_type == "registration" and registration.to_json(readers.read_published(content)) != content:
        raise NOT_IN_FORM(str(file))
    return content


def _version_answer(trial_id: bytes, submission: SubmissionResult, action_text: str) -> Answer:
    answer_json = {"trial": trial_id.hex(), "version": submission.version, "is_new": submission.is_new}
    if not submission.is_new:
        return Answer(answer_json, f"known already: version {submission.version} of trial {trial_id.hex()}")
    return Answer(answer_json, f"{action_text}, as version {submission.version} of trial {trial_id.hex()}")
