"""`consilium review`: inspect and resolve received data that could not be fully recorded in a chart."""

from __future__ import annotations

import asyncio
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
from consilium.cli.context.audit import audit_trail_of, reviewer_of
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
    from consilium.gateway.workflows.review.service import ReviewService
    from consilium.ingest.review.items import Item

LISTED_MAX: Final = 200
SHOWN_LINES_MAX: Final = 60

app = group()


class StateFilter(StrEnum):
    """The states by which `review list` can filter items."""

    OPEN = "open"
    RESOLVED = "resolved"
    DISCARDED = "discarded"
    ALL = "all"


Number = Annotated[int, argument("ID", "The item's number, from `consilium review list`.")]
Numbers = Annotated[list[int], argument("ID...", "The items' numbers, from `consilium review list`.")]
Reason = Annotated[str, option("--reason TEXT", "The reason for your decision, kept with the item.")]
WithRepeats = Annotated[bool, option("--with-repeats", "Include the open items that have the same cause.")]
By = Annotated[
    str, option("--by NAME", "The reviewer's name.", show_default="your user name on this computer")
]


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
    state: Annotated[StateFilter, option("--state", "The items to list.")] = StateFilter.OPEN,
    kind: Annotated[str | None, option("--kind KIND", "List only this kind, such as `merge`.")] = None,
    group_of: Annotated[
        int | None, option("--group ID", "List each item that has the same cause as this one.")
    ] = None,
) -> Answer:
    """List the items in the review queue, the most harmful first. The node need not be running.

    Items that have one cause share a row. --json lists every item, oldest first, with its `harm` and its `group`.
    """
    from consilium.gateway.workflows.review.views import summary
    from consilium.ingest.review import ranking
    from consilium.ingest.review.items import State
    from consilium.ingest.review.store import ReviewQueue

    summaries: dict[int, dict[str, Any]] = {}

    def summarised(review_item: Item) -> Item:
        summaries[review_item.number] = summary(review_item)
        return review_item

    with database_of(node) as database:
        queue, state_filter = ReviewQueue(database), None if state is StateFilter.ALL else State(state.value)
        if group_of is not None:
            queue.get(group_of)
        groups = ranking.groups(map(summarised, ranking.all_items(queue, state_filter, kind)))
    number_lists = [item_group.numbers for item_group in groups if group_of in (None, *item_group.numbers)]
    listed = sorted(
        (summaries[number] | {"group": numbers[0]} for numbers in number_lists for number in numbers),
        key=lambda item_summary: item_summary["id"],
    )
    if group_of is not None:
        number_lists = [[item_summary["id"]] for item_summary in listed]
    if len(number_lists) > LISTED_MAX:
        report.note(f"Only the first {LISTED_MAX} rows are shown. --json lists all items.")
    if len(listed) > len(number_lists):
        report.note("Items that have one cause share a row. --group ID lists them.")
    rows = [_row(summaries[numbers[0]], len(numbers)) for numbers in number_lists[:LISTED_MAX]]
    title = plural(len(listed), "item" if state is StateFilter.ALL else f"{state} item")
    columns = ("id", "harm", "items", "held", "kind", "state", "what", "problem")
    return Answer(listed, table(title, columns, rows) if rows else title)


def _row(item_summary: dict[str, Any], item_count: int) -> tuple[Any, ...]:
    return (
        item_summary["id"],
        "CRITICAL RESULT" if item_summary["has_critical_result"] else item_summary["harm"],
        item_count,
        when(item_summary["held_ms"]),
        item_summary["kind"],
        item_summary["state"],
        one_line(item_summary["label"]),
        one_line(f"{item_summary['message']} {item_summary['cause']}".strip()),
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
    edited_original = None if original is None else read_given(original, ORIGINAL_BYTES_MAX)

    async def correct_locally(service: ReviewService) -> dict[str, Any]:
        decision = (
            service.reject(number, reason)
            if edited_original is None
            else service.edit(number, edited_original, reason)
        )
        return await service.view(await decision)

    async def correct_via_node() -> dict[str, Any]:
        async with connect(node) as connections:
            service, session = (
                await asyncio.to_thread(_service, connections.database, by),
                connections.institution,
            )
            if patient is None:
                return await service.view(await service.confirm(number, reason, session))
            item = await service.assign(number, patient, reason, session)
            return await service.view(item) if edited_original is None else await correct_locally(service)

    if patient is not None or confirm_merge:
        item_view = asyncio.run(correct_via_node())
    else:
        with database_of(node) as database:
            item_view = asyncio.run(correct_locally(_service(database, by)))
    advice = f"\nRecord it with: consilium review replay {number}" if "replay" in item_view["actions"] else ""
    return Answer(item_view, _result_line(item_view) + advice)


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
        async with connect(node) as connections:
            service = await asyncio.to_thread(_service, connections.database, by)
            return await service.view(
                await service.answer(number, reason, connections.institution, accepts=accept)
            )

    item_view = asyncio.run(run())
    return Answer(item_view, _result_line(item_view))


@app.command("replay", epilog=example("consilium review replay 7 8 --node demo/node-0"))
@reported
def replay(
    report: Report,
    numbers: Numbers,
    node: options.NodeFolder,
    reason: Reason = "",
    by: By = "",
    with_repeats: WithRepeats = False,
) -> Answer:
    """Read items' originals again, with today's converters and sender profiles, and record them.

    Repeating it records nothing twice. Exit status 1 means that an item is still open.
    """
    from consilium.gateway.workflows.review.replay import Replayer
    from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
    from consilium.ingest.review.store import ReviewQueue

    async def run() -> list[dict[str, Any]]:
        async with connect(node) as connections:
            database, senders = connections.database, SenderProfiles.of(connections.database.config)
            service, queue = await asyncio.to_thread(lambda: (_service(database, by), ReviewQueue(database)))
            replayer = await asyncio.to_thread(
                Replayer, queue, connections.pipeline, connections.institution, senders
            )
            selected = await asyncio.to_thread(_with_repeats, database, numbers) if with_repeats else numbers
            return await _decide_each(
                report, selected, lambda number: service.replay(number, reason, replayer)
            )

    summaries = asyncio.run(run())
    status = (
        ExitStatus.REFUSED
        if any(item_summary["state"] == "open" for item_summary in summaries)
        else ExitStatus.OK
    )
    return Answer(summaries, "\n".join(map(_result_line, summaries)), status)


@app.command(
    "discard", epilog=example('consilium review discard 7 8 --node demo/node-0 --reason "Test messages"')
)
@reported
def discard(
    report: Report,
    numbers: Numbers,
    node: options.NodeFolder,
    reason: Reason,
    by: By = "",
    with_repeats: WithRepeats = False,
) -> Answer:
    """Close items without recording them. Their originals are kept, so they can still be replayed."""
    with database_of(node) as database:
        service = _service(database, by)
        selected = _with_repeats(database, numbers) if with_repeats else numbers
        summaries = asyncio.run(
            _decide_each(report, selected, lambda number: service.discard(number, reason))
        )
    return Answer(summaries, "\n".join(map(_result_line, summaries)))


def _with_repeats(database: Database, item_numbers: Sequence[int]) -> list[int]:
    """Return the numbers of some items, followed by those of the open items that have the same cause."""
    from consilium.ingest.review import ranking
    from consilium.ingest.review.items import State
    from consilium.ingest.review.store import ReviewQueue

    groups = ranking.groups(ranking.all_items(ReviewQueue(database), State.OPEN))
    selected_groups = (
        item_group for item_group in groups if not set(item_numbers).isdisjoint(item_group.numbers)
    )
    return [*item_numbers, *(number for item_group in selected_groups for number in item_group.numbers)]


async def _decide_each(
    report: Report, item_numbers: Sequence[int], decide: Callable[[int], Awaitable[Item]]
) -> list[dict[str, Any]]:
    """Apply a decision to each item in order. If one fails, the command still reports the items that succeeded."""
    from consilium.gateway.workflows.review.views import summary

    summaries: list[dict[str, Any]] = []
    for item_number in dict.fromkeys(item_numbers):
        item = await decide(item_number)
        summaries.append(summary(item) | {"outcome": item.decisions[-1].outcome})
        report.stands(
            {"items": summaries}, lambda console: console.print(Text("\n".join(map(_result_line, summaries))))
        )
    return summaries


def _service(database: Database, reviewer_name: str) -> ReviewService:
    from consilium.gateway.workflows.review.service import ReviewService
    from consilium.ingest.review.store import ReviewQueue

    return ReviewService(ReviewQueue(database), reviewer_of(reviewer_name), audit_trail_of(database))


@asynccontextmanager
async def connect(node: Path) -> AsyncIterator[SidecarConnections]:
    """Connect to the node and run the ingestion queue, so that no gateway has to be running."""
    from consilium.gateway.app.running_jobs import running_jobs
    from consilium.gateway.app.sidecar import SidecarConfig, connect_sidecar
    from consilium.runtime.jobs import JobRunner
    from consilium.runtime.logging.setup import configure_logging

    node_target = target(str(node))
    if (config := node_target.config) is None:
        raise Refused("cli.bad_value", f"{node}: give the node's folder instead")
    configure_logging("error", config.log.format)
    wallet = InstitutionWallet.of(config, wallet_of)
    sidecar_config = SidecarConfig(
        config, ceremony.read_genesis(config.genesis_path), wallet, node_target, ()
    )
    async with connect_sidecar(sidecar_config) as connections, running_jobs(JobRunner(connections.jobs)):
        yield connections


def _result_line(item: dict[str, Any]) -> str:
    outcome = item["outcome"] if "outcome" in item else item["decisions"][-1]["outcome"]
    return one_line(f"Item {item['id']} is {item['state']}. {outcome}")


def _sections(item_view: dict[str, Any]) -> Iterator[RenderableType]:
    identifiers_text = "; ".join(
        ", ".join(identifier["value"] for identifier in patient) for patient in item_view["identifiers"]
    )
    merge = item_view["merge"] or {}
    fields = {
        "kind": item_view["kind"],
        "state": item_view["state"],
        "harm": item_view["harm"],
        "held": when(item_view["held_ms"]),
        "source": item_view["source"],
        "what": item_view["label"],
        "problem": f"{item_view['code']}: {item_view['message']}"
        if item_view["code"]
        else item_view["message"],
        "identifiers": identifiers_text,
        "accounts": "" if merge else ", ".join(item_view["accounts"]),
        "surviving account": ", ".join(merge.get("surviving", ())),
        "other account": ", ".join(merge.get("other", ())),
        "assigned account": item_view["assigned"] or "",
        "possible actions": ", ".join(item_view["actions"]),
    }
    yield sheet(f"Item {item_view['id']}", [(name, one_line(text)) for name, text in fields.items() if text])
    if item_view["details"]:
        rows = [
            [one_line(detail[name]) for name in ("location", "reason", "value")]
            for detail in item_view["details"]
        ]
        yield table("Problems", ("where", "why", "content"), rows)
    if item_view["decisions"]:
        columns = ("action", "by", "reason", "outcome")
        rows = [
            [when(decision["at_ms"]), *(one_line(decision[name]) for name in columns)]
            for decision in item_view["decisions"]
        ]
        yield table("History", ("when", *columns), rows)
    if lines := item_view["original"].splitlines():
        title = (
            f"Revision {item_view['revision']} of the original" if item_view["revision"] else "The original"
        )
        ellipsis = ["…"] if len(lines) > SHOWN_LINES_MAX else []
        visible_lines = [one_line(line[:2_000]) for line in lines[:SHOWN_LINES_MAX]]
        yield Text("\n".join([f"{title} ({item_view['original_bytes']} bytes):", *visible_lines, *ellipsis]))
