"""`consilium review`: inspect and decide what was received and is not completely in a chart."""

from __future__ import annotations

import asyncio
import getpass
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Group, RenderableType
from rich.text import Text

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, one_line, plural, sheet, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.nodes import target, wallet_of
from consilium.cli.gateway.database import database_of
from consilium.client.user_files import read_given, write_new
from consilium.config.institution_wallet import InstitutionWallet
from consilium.ingest import errors  # noqa: F401 (declares `review.*`)
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.files import SECRET_MODE

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.gateway.app.sidecar import SidecarConnections
    from consilium.gateway.review.service import ReviewService
    from consilium.ingest.review.items import Item

LISTED_MAX: Final = 200
SHOWN_LINES_MAX: Final = 60

app = group()


class Shown(StrEnum):
    """The items that a list shows."""

    OPEN = "open"
    RESOLVED = "resolved"
    DISCARDED = "discarded"
    ALL = "all"


Number = Annotated[int, argument("ID", "The item's number, from `consilium review list`.")]
Numbers = Annotated[list[int], argument("ID...", "The items' numbers, from `consilium review list`.")]
Reason = Annotated[str, option("--reason TEXT", "Why you decide so. It is kept with the item.")]
By = Annotated[str, option("--by NAME", "Who decides.", show_default="your user name on this computer")]


@app.command(
    "list",
    epilog=example(
        "consilium review list --node demo/node-0",
        "consilium review list --node demo/node-0 --kind identity-conflict --state all",
    ),
)
@reported_lookup
def list_(
    report: Report,
    node: options.NodeFolder,
    state: Annotated[Shown, option("--state", "The items to list.")] = Shown.OPEN,
    kind: Annotated[str | None, option("--kind KIND", "List only this kind, such as `merge`.")] = None,
) -> Answer:
    """List the items in the review queue, oldest first. The node need not be running."""
    from consilium.gateway.review.views import summary
    from consilium.ingest.review.items import State
    from consilium.ingest.review.store import ReviewQueue

    found: list[dict[str, Any]] = []
    with database_of(node) as database:
        queue, wanted = ReviewQueue(database), None if state is Shown.ALL else State(state.value)
        while page := queue.page(wanted, kind, found[-1]["id"] if found else 0):
            found += map(summary, page)
    rows = [
        (
            one["id"],
            when(one["held_ms"]),
            one["kind"],
            one["state"],
            one_line(one["label"]),
            one_line(one["message"]),
        )
        for one in found[:LISTED_MAX]
    ]
    if len(found) > LISTED_MAX:
        report.note(f"Only the first {LISTED_MAX} are shown. --json lists all of them.")
    title = plural(len(found), "item" if state is Shown.ALL else f"{state} item")
    return Answer(
        found, table(title, ("id", "held", "kind", "state", "what", "problem"), rows) if rows else title
    )


@app.command(
    "show",
    epilog=example(
        "consilium review show 7 --node demo/node-0",
        "consilium review show 7 --node demo/node-0 --original message.hl7",
    ),
)
@reported_lookup
def show(
    number: Number,
    node: options.NodeFolder,
    original: Annotated[
        Path | None, option("--original FILE", "Save the original, as it was received, in this new file.")
    ] = None,
) -> Answer:
    """Show an item's problems, its history and the beginning of its original."""
    from consilium.ingest.review.store import ReviewQueue

    with database_of(node) as database:
        view = asyncio.run(_service(database, "").show(number))
        if original is not None:
            write_new(original, ReviewQueue(database).original(number), SECRET_MODE)
    return Answer(view, Group(*_sections(view)))


@app.command(
    "correct",
    epilog=example(
        'consilium review correct 7 --node demo/node-0 --patient 5b0c… --reason "The ward confirmed the patient"',
        'consilium review correct 7 --node demo/node-0 --original message.hl7 --reason "Corrected PID-3"',
        'consilium review correct 8 --node demo/node-0 --confirm-merge --reason "Admissions checked both cards"',
    ),
)
@reported
def correct(
    number: Number,
    node: options.NodeFolder,
    reason: Reason,
    patient: Annotated[
        bytes | None, variant(options.Patient, "The account that the records belong to.")
    ] = None,
    original: Annotated[Path | None, option("--original FILE", "An edited copy of the original.")] = None,
    confirm_merge: Annotated[
        bool, option("--confirm-merge", "Apply the merge that the sender reported.")
    ] = False,
    reject_merge: Annotated[bool, option("--reject-merge", "Close the merge without applying it.")] = False,
    by: By = "",
) -> Answer:
    """Assign an item's patient, supply an edited original, or confirm or reject a merge.

    Confirming a merge says whether anything remains to be done. After the other corrections, run
    `consilium review replay` to record the item.
    """
    from consilium.ingest.review.store import ORIGINAL_BYTES_MAX

    if [patient is not None or original is not None, confirm_merge, reject_merge].count(True) != 1:
        raise typer.BadParameter(
            "give --patient, --original or both, or else --confirm-merge or --reject-merge"
        )
    edited = None if original is None else read_given(original, ORIGINAL_BYTES_MAX)

    async def offline(service: ReviewService) -> dict[str, Any]:
        done = service.reject(number, reason) if edited is None else service.edit(number, edited, reason)
        return await service.view(await done)

    async def online() -> dict[str, Any]:
        async with _connected(node) as at_node:
            service, session = await asyncio.to_thread(_service, at_node.database, by), at_node.institution
            if patient is None:
                return await service.view(await service.confirm(number, reason, session))
            item = await service.assign(number, patient, reason, session)
            return await service.view(item) if edited is None else await offline(service)

    if patient is not None or confirm_merge:
        view = asyncio.run(online())
    else:
        with database_of(node) as database:
            view = asyncio.run(offline(_service(database, by)))
    advice = f"\nRecord it with: consilium review replay {number}" if "replay" in view["actions"] else ""
    return Answer(view, _result_line(view) + advice)


@app.command(
    "answer",
    epilog=example(
        'consilium review answer 9 --node demo/node-0 --accept --reason "We have corrected the date."'
    ),
)
@reported
def answer(
    number: Number,
    node: options.NodeFolder,
    reason: Annotated[str, variant(Reason, "Your answer, which the patient reads.")],
    accept: Annotated[bool, option("--accept", "Agree to correct the record.")] = False,
    decline: Annotated[bool, option("--decline", "Leave the record as it is.")] = False,
    by: By = "",
) -> Answer:
    """Answer a patient's request to correct a record. The answer does not change the record itself."""
    if accept == decline:
        raise typer.BadParameter("give either --accept or --decline")

    async def run() -> dict[str, Any]:
        async with _connected(node) as at_node:
            service = await asyncio.to_thread(_service, at_node.database, by)
            return await service.view(
                await service.answer(number, reason, at_node.institution, accepts=accept)
            )

    view = asyncio.run(run())
    return Answer(view, _result_line(view))


@app.command("replay", epilog=example("consilium review replay 7 8 --node demo/node-0"))
@reported
def replay(
    report: Report, numbers: Numbers, node: options.NodeFolder, reason: Reason = "", by: By = ""
) -> Answer:
    """Read items' originals again, with today's converters and sender profiles, and record them.

    Repeating it records nothing twice. Exit status 1 means that an item is still open.
    """
    from consilium.gateway.review.replay import Replayer
    from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
    from consilium.ingest.review.store import ReviewQueue

    async def run() -> list[dict[str, Any]]:
        async with _connected(node) as at_node:
            database, senders = at_node.database, SenderProfiles.of(at_node.database.config)
            service, queue = await asyncio.to_thread(lambda: (_service(database, by), ReviewQueue(database)))
            replayer = await asyncio.to_thread(Replayer, queue, at_node.road, at_node.institution, senders)
            return await _each(report, numbers, lambda number: service.replay(number, reason, replayer))

    done = asyncio.run(run())
    status = ExitStatus.REFUSED if any(one["state"] == "open" for one in done) else ExitStatus.OK
    return Answer(done, "\n".join(map(_result_line, done)), status)


@app.command(
    "discard", epilog=example('consilium review discard 7 8 --node demo/node-0 --reason "Test messages"')
)
@reported
def discard(
    report: Report, numbers: Numbers, node: options.NodeFolder, reason: Reason, by: By = ""
) -> Answer:
    """Close items without recording them. Their originals are kept, so they can still be replayed."""
    with database_of(node) as database:
        service = _service(database, by)
        done = asyncio.run(_each(report, numbers, lambda number: service.discard(number, reason)))
    return Answer(done, "\n".join(map(_result_line, done)))


async def _each(
    report: Report, numbers: Sequence[int], decide: Callable[[int], Awaitable[Item]]
) -> list[dict[str, Any]]:
    """Decide items in order. If one fails, the command still reports those before it."""
    from consilium.gateway.review.views import summary

    done: list[dict[str, Any]] = []
    for number in dict.fromkeys(numbers):
        item = await decide(number)
        done.append(summary(item) | {"outcome": item.decisions[-1].outcome})
        report.stands(
            {"items": done}, lambda console: console.print(Text("\n".join(map(_result_line, done))))
        )
    return done


def _service(database: Database, by: str) -> ReviewService:
    """Return the service of the person at the terminal. A running gateway delivers its audit events."""
    from consilium.gateway.audit.trail import AuditTrail
    from consilium.gateway.review.service import Reviewer, ReviewService
    from consilium.ingest.review.store import ReviewQueue

    try:
        user = f"user {getpass.getuser()}"
    except (KeyError, OSError):  # A container's user may have no name.
        user = "an unnamed user"
    config, wallet, audit = database.config, database.wallet, None
    if config is not None and wallet is not None:
        has_feed, has_log = bool(config.telemetry.audit_address), bool(config.gateway.privacy_officers)
        if has_feed or has_log:
            audit = AuditTrail(database, wallet.identity, has_feed=has_feed, has_log=has_log)
    return ReviewService(ReviewQueue(database), Reviewer(f"{one_line(by)}, as {user}" if by else user), audit)


@asynccontextmanager
async def _connected(node: Path) -> AsyncIterator[SidecarConnections]:
    """Connect to the node and run the ingestion queue, so that no gateway has to be running."""
    from consilium.gateway.app.sidecar import SidecarConfig, connect_sidecar
    from consilium.runtime.logging.setup import configure_logging

    chosen = target(str(node))
    if (config := chosen.config) is None:
        raise Refused("cli.bad_value", f"{node}: give the node's folder instead")
    configure_logging("error", config.log.format)
    wallet = InstitutionWallet.of(config, wallet_of)
    beside = SidecarConfig(config, ceremony.read_genesis(config.genesis_path), wallet, chosen, ())
    async with connect_sidecar(beside) as at_node:
        yield at_node


def _result_line(item: dict[str, Any]) -> str:
    outcome = item["outcome"] if "outcome" in item else item["decisions"][-1]["outcome"]
    return one_line(f"Item {item['id']} is {item['state']}. {outcome}")


def _sections(view: dict[str, Any]) -> Iterator[RenderableType]:
    numbers = "; ".join(", ".join(one["value"] for one in patient) for patient in view["identifiers"])
    merge = view["merge"] or {}
    facts = {
        "kind": view["kind"],
        "state": view["state"],
        "held": when(view["held_ms"]),
        "source": view["source"],
        "what": view["label"],
        "problem": f"{view['code']}: {view['message']}" if view["code"] else view["message"],
        "identifiers": numbers,
        "accounts": "" if merge else ", ".join(view["accounts"]),
        "surviving account": ", ".join(merge.get("surviving", ())),
        "other account": ", ".join(merge.get("other", ())),
        "assigned account": view["assigned"] or "",
        "possible actions": ", ".join(view["actions"]),
    }
    yield sheet(f"Item {view['id']}", [(name, one_line(text)) for name, text in facts.items() if text])
    if view["details"]:
        rows = [[one_line(one[name]) for name in ("location", "reason", "value")] for one in view["details"]]
        yield table("Problems", ("where", "why", "content"), rows)
    if view["decisions"]:
        names = ("action", "by", "reason", "outcome")
        rows = [[when(one["at_ms"]), *(one_line(one[name]) for name in names)] for one in view["decisions"]]
        yield table("History", ("when", *names), rows)
    if lines := view["original"].splitlines():
        title = f"Revision {view['revision']} of the original" if view["revision"] else "The original"
        more = ["…"] if len(lines) > SHOWN_LINES_MAX else []
        shown = [one_line(line[:2_000]) for line in lines[:SHOWN_LINES_MAX]]
        yield Text("\n".join([f"{title} ({view['original_bytes']} bytes):", *shown, *more]))
