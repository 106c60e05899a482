"""The `consilium messages` commands: an operator sets up teams, and a patient reads and writes messages."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.appkit import (
    Answer,
    LazyStore,
    Node,
    StoreLocation,
    Whole,
    argument,
    example,
    group,
    identifier,
    identity_id,
    institution,
    one_line,
    option,
    options,
    person,
    signed,
    table,
    variant,
    when,
    write_atomically,
)
from consilium.applications.messages import client
from consilium.applications.messages.errors import UNKNOWN_TEAM
from consilium.applications.messages.model import FILES_BYTES_MAX, Opening, Team, Title
from consilium.client import Session, named_file, private_folder, read_given
from consilium.ledger.api import Refused

STORE_NAME: Final = "messages"
SCHEMA_MODULE: Final = "consilium.applications.messages.database.schema"

app = group()

Institution = Annotated[bytes, argument("INSTITUTION", "The institution's name or id.", parser=identity_id)]
ForPatient = Annotated[bytes | None, variant(options.Patient, "The patient whom you represent.")]
TextArgument = Annotated[str, argument("TEXT", "The message.")]
ThreadArgument = Annotated[bytes, argument("THREAD", "The conversation's id.", parser=identifier("a thread"))]
Attachments = Annotated[
    list[Path] | None, option("--attach FILE", "A PDF or an image. Repeat it for more.", parser=named_file)
]
OwnName = Annotated[str, option("--from NAME", "Your name, if you write as a representative.")]
MessageId = Annotated[
    bytes | None,
    option(
        "--id ID",
        "32 hexadecimal digits. A retry with the same id sends nothing.",
        parser=identifier("an id"),
    ),
]


@app.command("team", epilog=example("consilium messages team 'Family practice' --node demo/node-0"))
@signed(by=institution)
async def team(
    session: Session,
    chosen: Node,
    name: Annotated[str, argument("NAME", "The name that patients see.")],
    members: Annotated[
        str | None,
        option("--members TEAM", "The id of the ledger team whose members read the inbox, or `all`."),
    ] = None,
    is_closed: Annotated[bool, option("--close", "Stop accepting new conversations.")] = False,
) -> Answer:
    """Create a team that your institution's patients can write to, or change it."""
    from consilium.applications.messages.database import teams

    try:
        title = msgspec.convert(name.strip(), Title)
    except msgspec.ValidationError:
        raise Refused("cli.bad_value", "a team's name must be one line of 1 to 100 characters") from None
    if members is not None:
        members = "" if members == "all" else identifier("a team")(members).hex()
    stored_team = await _store(session, chosen).run(
        lambda transaction: teams.put(transaction, title, members, is_open=not is_closed), write=True
    )
    return _team_table([stored_team])


@app.command("teams", epilog=example("consilium messages teams --node demo/node-0"))
@signed(by=institution)
async def teams_(session: Session, chosen: Node) -> Answer:
    """List your institution's teams."""
    from consilium.applications.messages.database import teams

    return _team_table([*(await _store(session, chosen).run(teams.by_id)).values()])


@app.command(
    "send",
    epilog=example(
        "consilium messages send node-0 'Can I swim?' --team 'Family practice' --subject Stitches "
        "--wallet ada.wallet --node demo/node-1"
    ),
)
@signed(by=person)
async def send(
    session: Session,
    at: Institution,
    text: TextArgument,
    team_name: Annotated[str, option("--team NAME", "The team to write to.")],
    subject: Annotated[str, option("--subject TEXT", "The conversation's subject.")],
    refill: Annotated[str, option("--refill MEDICATION", "Request a refill of this medication.")] = "",
    is_shared: Annotated[bool, option("--guardians", "Let the patient's guardians read it.")] = False,
    attach: Attachments = None,
    patient: ForPatient = None,
    name: OwnName = "",
    message_id: MessageId = None,
) -> Answer:
    """Start a conversation with a team. Do not use messages in an emergency."""
    channel = await client.connect(session, at, patient)
    team_names_by_id = (await client.overview(channel)).teams
    team_id = next(
        (
            candidate_id
            for candidate_id, candidate_name in team_names_by_id.items()
            if candidate_name.casefold() == team_name.casefold()
        ),
        None,
    )
    if team_id is None:
        raise UNKNOWN_TEAM(
            f"{team_name}; you can write to: {', '.join(team_names_by_id.values()) or 'no team'}"
        )
    opening = Opening(team_id, subject, refill, is_shared)
    thread_id = await client.send(
        channel, opening, text, files=_read_attachments(attach), name=name, message_id=message_id
    )
    return Answer({"thread": thread_id}, f"sent; the conversation is {thread_id}")


@app.command(
    "reply",
    epilog=example(
        "consilium messages reply node-0 7c1e… 'Thank you.' --wallet ada.wallet --node demo/node-1"
    ),
)
@signed(by=person)
async def reply(
    session: Session,
    at: Institution,
    thread: ThreadArgument,
    text: TextArgument,
    attach: Attachments = None,
    patient: ForPatient = None,
    name: OwnName = "",
    message_id: MessageId = None,
) -> Answer:
    """Add a message to a conversation."""
    channel = await client.connect(session, at, patient)
    await client.send(
        channel, thread.hex(), text, files=_read_attachments(attach), name=name, message_id=message_id
    )
    return Answer({"thread": thread.hex()}, "sent")


@app.command("list", epilog=example("consilium messages list node-0 --wallet ada.wallet --node demo/node-1"))
@signed(by=person)
async def list_(session: Session, at: Institution, patient: ForPatient = None) -> Answer:
    """List your conversations at an institution, and the teams that you can write to."""
    overview = await client.overview(await client.connect(session, at, patient))
    rows = [
        (
            Whole(thread.id),
            thread.team,
            thread.subject,
            when(thread.updated_ms),
            "yes" if thread.is_unread else "",
        )
        for thread in overview.threads
    ]
    title = f"you can write to: {', '.join(overview.teams.values()) or 'no team'}"
    return Answer(
        msgspec.to_builtins(overview), table(title, ("id", "team", "subject", "updated", "unread"), rows)
    )


@app.command(
    "show", epilog=example("consilium messages show node-0 7c1e… --wallet ada.wallet --node demo/node-1")
)
@signed(by=person)
async def show(
    session: Session,
    at: Institution,
    thread: ThreadArgument,
    patient: ForPatient = None,
    out: Annotated[Path | None, variant(options.OutFolder, "Save the attachments in this folder.")] = None,
) -> Answer:
    """Show a conversation, and mark it as read."""
    channel = await client.connect(session, at, patient)
    conversation = await client.read(channel, thread.hex())
    if out is not None:
        private_folder(out)
        for number, file in enumerate(
            (attachment for message in conversation.messages for attachment in message.attachments), 1
        ):
            content = await client.download(channel, thread.hex(), file)
            write_atomically(out / f"{number}-{Path(file.name).name}", content, 0o600)
    rows = [
        (
            when(message.sent_ms),
            f"{message.writer.name} ({message.writer.capacity})".strip(),
            one_line(message.text),
            ", ".join(file.name for file in message.attachments),
        )
        for message in conversation.messages
    ]
    columns = ("sent", "from", "text", "attachments")
    return Answer(
        msgspec.to_builtins(conversation), table(one_line(conversation.thread.subject), columns, rows)
    )


def _read_attachments(paths: list[Path] | None) -> dict[str, bytes]:
    contents = {path.name: read_given(path, FILES_BYTES_MAX) for path in paths or ()}
    if len(contents) < len(set(paths or ())):
        raise Refused("cli.bad_value", "two attachments have the same file name")
    return contents


def _store(session: Session, node: Node) -> LazyStore:
    location = StoreLocation.of(session, node, STORE_NAME)
    if not location.is_in_node_folder:
        raise Refused(
            "cli.bad_value", "--node must be the node's folder, because the teams are in its database"
        )
    return LazyStore(location, SCHEMA_MODULE)


def _team_table(teams: list[Team]) -> Answer:
    rows = [
        (team.name, team.members or "all care-team staff", "open" if team.is_open else "closed")
        for team in teams
    ]
    return Answer(msgspec.to_builtins(teams), table("teams", ("name", "read by", "status"), rows))
