"""The `consilium trials` commands for the sponsor and the ethics committee."""

from __future__ import annotations

from typing import Annotated, Literal

from consilium.appkit import (
    Answer,
    Made,
    anybody,
    argument,
    beginning,
    committed,
    example,
    group,
    identifier,
    identity_id,
    option,
    signed,
    time_from_now,
    when,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli.parsers import Text, TrialArgument
from consilium.applications.trials.contract.trial import Apart, Design, Drawing
from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats import spreadsheet
from consilium.client import Session, read_given
from consilium.contracts.api import DOCUMENT_BYTES_MAX, MediaType
from consilium.ledger.api import Refused

app = group()

MEDIA_TYPES: dict[str, MediaType] = {
    ".csv": "text/csv",
    ".json": "application/json",
    ".md": "text/markdown",
    ".pdf": "application/pdf",
}
PaperArgument = Annotated[Literal["form", "protocol"], argument("form|protocol", "The type of document.")]
Version = Annotated[int, argument("VERSION", "The version number, as listed by `show`.", min=1)]
Outcomes = Annotated[list[str], option("--outcome TEXT", "The exact text of a primary outcome. Repeatable.")]
ReactionArgument = Annotated[
    bytes, argument("REACTION", "The reaction id printed by `alert`.", parser=identifier("a reaction's id"))
]


def _drawing(
    seed: Annotated[
        list[str] | None,
        option(
            "--seed WHO", "An institution that provides a randomisation seed. Give two.", parser=identity_id
        ),
    ] = None,
    keeper: Annotated[
        bytes | None,
        option(
            "--keeper WHO",
            "The unblinded statistician, who alone knows the allocation list.",
            parser=identity_id,
        ),
    ] = None,
    desk: Annotated[
        bytes | None,
        option("--desk WHO", "The service that unblinds a participant in an emergency.", parser=identity_id),
    ] = None,
    monitors: Annotated[
        bytes | None,
        option(
            "--monitors WHO",
            "The data monitoring committee, which sees interim results by arm.",
            parser=identity_id,
        ),
    ] = None,
    shares: Annotated[str, option("--arms N:N", "The allocation ratio.")] = "1:1",
    block: Annotated[
        list[int] | None, option("--block N", "A block size. Repeatable.", min=2, show_default="4 and 6")
    ] = None,
    strata: Annotated[int, option("--strata N", "The number of strata.", min=1)] = 1,
    places: Annotated[
        int, option("--places N", "The length of each stratum's allocation list.", min=1)
    ] = 200,
    is_open: Annotated[
        bool, option("--open", "Make the trial open-label, so that sites are told the arms.")
    ] = False,
) -> Drawing | None:
    if not seed and keeper is None:
        return None
    if keeper is None or len(seed or ()) != 2:
        raise Refused("cli.bad_value", "randomisation needs --keeper and two --seed options")
    try:
        ratio = [int(share_text) for share_text in shares.split(":")]
    except ValueError:
        raise Refused("cli.bad_value", f"--arms {shares[:40]!r}: give 1:1 or 2:1") from None
    design = Design(ratio, list(block or (4 * sum(ratio) // 2, 6 * sum(ratio) // 2)), strata, places)
    return Drawing(design, list(seed or ()), keeper, desk or keeper, monitors or keeper, not is_open)  # type: ignore[arg-type]


def _apart(
    apart: Annotated[
        list[str] | None,
        option(
            "--apart TRIAL:DAYS",
            "Exclude people who are in that trial, or left it fewer than DAYS days ago.",
        ),
    ] = None,
) -> list[Apart]:
    exclusions = []
    for exclusion_text in apart or ():
        trial_id_text, _, days_text = exclusion_text.partition(":")
        if not (days_text or "0").isdecimal():
            raise Refused(
                "cli.bad_value", f"--apart {exclusion_text[:80]!r}: give a trial's id, a colon and days"
            )
        exclusions.append(Apart(identifier("a trial's id")(trial_id_text), int(days_text or 0)))
    return exclusions


def _content(path: Text) -> tuple[bytes, MediaType]:
    return read_given(path, DOCUMENT_BYTES_MAX), MEDIA_TYPES.get(path.suffix.lower(), "text/plain")


Content = Annotated[tuple[bytes, MediaType], Made(_content)]


@app.command(
    "begin",
    epilog=example(
        "consilium trials begin --committee 'Ethics Committee' --keeper node-3 --seed node-0 --seed node-2 "
        "--node demo/node-0"
    ),
)
@signed(by=anybody)
async def begin(
    session: Session,
    committee: Annotated[bytes, option("--committee WHO", "The ethics committee.", parser=identity_id)],
    drawn: Annotated[Drawing | None, Made(_drawing)] = None,
    apart: Annotated[list[Apart], Made(_apart)] = [],  # noqa: B006
    any_person: Annotated[
        bool, option("--without-numbers", "Allow enrolment without a national identifier.")
    ] = False,
) -> Answer:
    """Create a trial as its sponsor and assign its roles. These settings cannot be changed later."""
    trial_id, transaction = await client.begin(
        session, committee, drawn, numbered=not any_person, apart=apart or ()
    )
    json_output = {"trial": trial_id.hex(), **committed(transaction)}
    return Answer(
        json_output, f"trial {trial_id.hex()} has begun: admit its sites, submit its protocol and form"
    )


@app.command(
    "admit", epilog=example("consilium trials admit 9f3e… node-1 --pharmacy node-3 --node demo/node-0")
)
@signed(by=anybody)
async def admit(
    session: Session,
    trial: TrialArgument,
    site: Annotated[bytes, argument("SITE", "The site's institution.", parser=identity_id)],
    pharmacy: Annotated[
        bytes | None,
        option(
            "--pharmacy WHO",
            "The institution that receives this site's allocations, if not the site itself.",
            parser=identity_id,
        ),
    ] = None,
) -> Answer:
    """Add a site to a trial. In a blinded trial, a separate pharmacy receives the allocations and dispenses."""
    transaction = await client.admit(session, trial, site, pharmacy)
    return Answer(
        {"trial": trial.hex(), "site": site.hex(), **committed(transaction)}, f"{site.hex()} is a site"
    )


@app.command("dismiss", epilog=example("consilium trials dismiss 9f3e… node-1 --node demo/node-0"))
@signed(by=anybody)
async def dismiss(
    session: Session,
    trial: TrialArgument,
    site: Annotated[bytes, argument("SITE", "The site's institution.", parser=identity_id)],
) -> Answer:
    """Close a site to new enrolment. Its participants and data remain."""
    transaction = await client.dismiss(session, trial, site)
    return Answer({"site": site.hex(), **committed(transaction)}, f"{site.hex()} is closed to new enrolment")


@app.command("submit", epilog=example("consilium trials submit 9f3e… form consent.pdf --node demo/node-0"))
@signed(by=anybody)
async def submit(session: Session, trial: TrialArgument, paper: PaperArgument, content: Content) -> Answer:
    """Submit a protocol or consent form to the ethics committee. The form is published; the protocol is not."""
    version, transaction = await client.submit(session, trial, paper, *content)
    json_output = {"paper": paper, "version": version, **committed(transaction)}
    return Answer(json_output, f"{paper} {version} waits for the ethics committee")


@app.command("approve", epilog=example("consilium trials approve 9f3e… form 1 --node demo/node-2"))
@signed(by=anybody)
async def approve(session: Session, trial: TrialArgument, paper: PaperArgument, version: Version) -> Answer:
    """Approve a version of the protocol or consent form, as the ethics committee."""
    transaction = await client.approve(session, trial, paper, version)
    return Answer(
        {"paper": paper, "version": version, **committed(transaction)}, f"{paper} {version} is approved"
    )


@app.command("revoke", epilog=example("consilium trials revoke 9f3e… protocol 1 --node demo/node-2"))
@signed(by=anybody)
async def revoke(session: Session, trial: TrialArgument, paper: PaperArgument, version: Version) -> Answer:
    """Revoke an approval, as the ethics committee. No participant can then be enrolled under that version."""
    transaction = await client.revoke(session, trial, paper, version)
    return Answer(
        {"paper": paper, "version": version, **committed(transaction)},
        f"the approval of {paper} {version} is revoked",
    )


@app.command(
    "enforce",
    epilog=example(
        "consilium trials enforce 9f3e… 2 --from 2027-03-01 --again-by 2027-03-31 --node demo/node-0"
    ),
)
@signed(by=anybody)
async def enforce(
    session: Session,
    trial: TrialArgument,
    version: Version,
    from_ms: Annotated[
        int, option("--from TIME", "When the form takes effect.", parser=beginning, show_default="now")
    ] = 0,
    again_by: Annotated[
        int | None,
        option(
            "--again-by TIME",
            "The deadline for participants who signed an older form to sign this one.",
            parser=time_from_now,
            show_default="no re-consent",
        ),
    ] = None,
) -> Answer:
    """Make an approved consent form the current one."""
    transaction = await client.enforce(session, trial, version, from_ms=from_ms, again_by_ms=again_by)
    begins_ms = max(from_ms, transaction.time_ms)
    json_output = {"version": version, "from_ms": begins_ms, **committed(transaction)}
    return Answer(json_output, f"form {version} is in force from {when(begins_ms)} on")


@app.command(
    "register",
    epilog=example(
        "consilium trials register 9f3e… trial.json --outcome 'pain at week 12' --node demo/node-0"
    ),
)
@signed(by=anybody)
async def register(session: Session, trial: TrialArgument, content: Content, outcome: Outcomes) -> Answer:
    """Publish the trial's registration and its primary outcomes. `consilium register draft` creates the file."""
    transaction = await client.register(session, trial, content[0], outcome, content[1])
    return Answer({"outcomes": outcome, **committed(transaction)}, "the registration is published")


@app.command("plan", epilog=example("consilium trials plan 9f3e… analysis.pdf --node demo/node-0"))
@signed(by=anybody)
async def plan(session: Session, trial: TrialArgument, content: Content) -> Answer:
    """Commit to the final statistical analysis plan before unblinding. The file is not published."""
    transaction = await client.plan(session, trial, content[0])
    return Answer(committed(transaction), "the plan is committed: keep the file unchanged")


@app.command("lock", epilog=example("consilium trials lock 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def lock(session: Session, trial: TrialArgument) -> Answer:
    """Lock the data of all sites permanently, so that the trial can be unblinded."""
    return Answer(committed(await client.lock(session, trial)), "the data is locked")


@app.command(
    "report",
    epilog=example(
        "consilium trials report 9f3e… results.pdf --outcome 'pain at week 12' --node demo/node-0"
    ),
)
@signed(by=anybody)
async def report(session: Session, trial: TrialArgument, content: Content, outcome: Outcomes) -> Answer:
    """Publish results, naming the registered primary outcomes that they report."""
    transaction = await client.report(session, trial, content[0], outcome, content[1])
    return Answer(committed(transaction), "the results are published")


@app.command("alert", epilog=example("consilium trials alert 9f3e… --fatal --node demo/node-0"))
@signed(by=anybody)
async def alert(
    session: Session,
    trial: TrialArgument,
    fatal: Annotated[bool, option("--fatal", "The reaction was fatal or life-threatening.")] = False,
) -> Answer:
    """Record an unexpected serious adverse reaction. Its report is due in 15 days, or 7 with --fatal."""
    reaction_id, transaction = await client.alert(session, trial, fatal=fatal)
    days = client.DAYS_IF_FATAL if fatal else client.DAYS
    json_output = {"reaction": reaction_id.hex(), "days": days, **committed(transaction)}
    return Answer(
        json_output, f"reaction {reaction_id.hex()}: report it within {days} days (`consilium trials notify`)"
    )


@app.command("notify", epilog=example("consilium trials notify 5b0c… report.txt --node demo/node-0"))
@signed(by=anybody)
async def notify(session: Session, reaction: ReactionArgument, content: Content) -> Answer:
    """Send the ethics committee an encrypted report or follow-up on an adverse reaction."""
    if content[0].startswith(b"%PDF"):
        raise BAD_FILE("a report is plain text, not PDF")
    transaction = await client.notify(session, reaction, spreadsheet.text_of(content[0]))
    return Answer({"reaction": reaction.hex(), **committed(transaction)}, "reported to the ethics committee")
