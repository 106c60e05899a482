"""Shared arguments of the `consilium trials` commands: trials, participants, site logs and national identifiers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import Node, StoreLocation, argument, identifier, option
from consilium.applications.trials.client import national_identifiers
from consilium.applications.trials.client.national_identifiers import Tagger
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.database.store import FOLDER, SUFFIX, SiteLog
from consilium.client import Session, patients, private_folder, read_given
from consilium.formats import OfficialNumber, as_utf8, official_number
from consilium.ledger.api import Refused

NUMBER_BYTES_MAX: Final = 1_000

TrialArgument = Annotated[bytes, argument("TRIAL", "The trial's id.", parser=identifier("a trial's id"))]
PersonArgument = Annotated[str, argument("WHO", "A participant's name in the site's log, or their id.")]
ParticipantArgument = Annotated[
    bytes, argument("ID", "A participant's id.", parser=identifier("a participant's id"))
]
CodeArgument = Annotated[str, argument("CODE", "Your participant code, TRIAL-….")]
BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Keep the site's log of participants and trial data in a separate database, in the folder FILE.database.",
        show_default="the institution's database",
    ),
]
FormOption = Annotated[
    int | None,
    option(
        "--form N",
        "The consent form version that was read and signed. It must be the current one.",
        min=1,
        show_default="the current version",
    ),
]
Text = Annotated[Path, argument("FILE", "The file.")]
Reason = Annotated[str, option("--reason TEXT", "The reason.")]


def site_log_of(session: Session, node: Node, trial_id: bytes, path: Path | None) -> SiteLog:
    """Return the site log at `path`, or else the trial's default log in the institution's database."""
    folder = StoreLocation.of(session, node, FOLDER)
    if path is None and not folder.is_in_node_folder:
        private_folder(folder.path)
    return SiteLog(StoreLocation.of(session, node, f"{FOLDER}/{trial_id.hex()}{SUFFIX}", path))


async def log_read(session: Session, node: Node, accounts: Sequence[bytes]) -> None:
    """Log that a command shows the trial data of the participants who are linked to these accounts."""
    await StoreLocation.of(session, node, FOLDER).log_read(session, "trials", "CLINTRCH", accounts)


async def log_data_read(
    session: Session, node: Node, trial_id: bytes, site: bytes, participant_ids: Iterable[bytes]
) -> None:
    """Log that a site reads its own submitted data. A sponsor or a monitor knows no participant's account."""
    if site == session.identity and StoreLocation.of(session, node, FOLDER).is_in_node_folder:
        async with site_log_of(session, node, trial_id, None) as site_log:
            accounts = site_log.accounts_of(participant_ids)
        await log_read(session, node, accounts)


def participant_id(site_log: SiteLog, name_or_id: str) -> bytes:
    """Resolve a participant's name or id to their id. Raises `trials.unknown` if there is no match."""
    person = site_log.person(name_or_id)
    if person is not None:
        return person.participant
    try:
        return identifier("a participant's id")(name_or_id)
    except Refused:
        known_names = (
            ", ".join(sorted(other_person.name for other_person in site_log.people.values())[:20])
            or "no participants yet"
        )
        raise UNKNOWN(f"{name_or_id!r} is not a participant in {site_log.path}: {known_names}") from None


def number_in(path: Path) -> OfficialNumber:
    """Read a national identifier from a file. It is not passed as an argument, which other local users could see.

    Raises:
        Refused: `patients.*`.
    """
    text = as_utf8(read_given(path, NUMBER_BYTES_MAX)).decode("utf-8", "replace")
    scheme, _, number_text = text.strip().partition(":")
    return official_number(scheme, number_text)


@asynccontextmanager
async def tagging(
    session: Session,
    national_identifier: OfficialNumber | None,
    nodes: Sequence[Node],
    *,
    partial: bool = False,
    patient: bytes | None = None,
) -> AsyncIterator[Tagger | None]:
    """Yield a function that obtains the tags of a national identifier, or yield None if there is no identifier.

    The given nodes evaluate the OPRF. If none are given, all institutions do, through the session's node.
    """
    if national_identifier is None:
        yield None
        return
    async with AsyncExitStack() as stack:
        clients = [(await stack.enter_async_context(node.connect()))[0] for node in nodes]
        members = [
            await patients.member_of(rpc_client) for rpc_client in clients
        ] or await patients.all_members(session)
        yield national_identifiers.tagger(
            session, national_identifier, members, partial=partial, patient=patient
        )
