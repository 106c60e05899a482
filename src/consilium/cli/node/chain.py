"""`consilium chain`: look at a running node's blocks, transactions, events, validators, peers and mempool."""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Annotated, Any, Final

from rich.console import Group, RenderableType
from rich.text import Text

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, identity_id, when
from consilium.appkit.cli.output import Answer, Report, example, one_line, plural, sheet, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported_lookup
from consilium.appkit.ledger_decoding import is_event_kind, is_time
from consilium.cli.context.nodes import target
from consilium.client.rpc.values import Cursor
from consilium.ledger.errors import Refused
from consilium.runtime.periodic import periodically

FOLLOW_INTERVAL_S: Final = 0.5
ROWS_MAX: Final = 1_000
VALUE_CHARS_MAX: Final = 128
"""A longer value, which is usually ciphertext, is cut in a table. `--json` shows all of it."""
BLOCK_COLUMNS: Final = ("height", "time", "transactions", "proposer", "hash")
EVENT_COLUMNS: Final = ("cursor", "time", "kind", "subjects", "transaction")

_ID: Final = re.compile(r"\b[0-9a-f]{32}\b")

Json = Mapping[str, Any]
Follow = Annotated[
    bool, option("--follow", "Print new entries until Ctrl-C. With --json, each is one line of JSON.")
]
Limit = Annotated[int, option("--limit N", "The most entries to show.", min=1, max=ROWS_MAX)]

app = group()


def _call(node: str, method: str, **params: Any) -> Any:
    async def call() -> Any:
        async with target(node).client() as rpc:
            return await rpc.call(method, **params)

    return asyncio.run(call())


def _follow(
    report: Report,
    node: str,
    method: str,
    params: dict[str, Any],
    advance: Callable[[Json], tuple[Sequence[Json], Json]],
    row_of: Callable[[Json, Json], Sequence[object]],
) -> None:
    """Print a list as it grows. `advance` returns a page's entries and the parameters that select the next page."""

    async def follow() -> None:
        async with target(node).client() as rpc:

            async def print_new_entries() -> None:
                while True:
                    page = await rpc.call(method, **params)
                    entries, next_params = advance(page)
                    if not entries:
                        return
                    for entry in entries:
                        line = "  ".join(map(str, row_of(entry, page)))
                        line = naming.current().readable(line, is_cell=True)
                        print(json.dumps(entry) if report.as_json else line, flush=True)
                    params.update(next_params, limit=ROWS_MAX)

            await periodically(FOLLOW_INTERVAL_S, print_new_entries)

    asyncio.run(follow())


@app.command(
    "blocks",
    epilog=example(
        "consilium chain blocks --node demo/node-0", "consilium chain blocks --node demo/node-0 --follow"
    ),
)
@reported_lookup
def blocks(
    report: Report,
    node: options.Node,
    from_height: Annotated[
        int | None, option("--from HEIGHT", "The first block.", min=0, show_default="the newest blocks")
    ] = None,
    limit: Limit = 20,
    follow: Follow = False,
    long: options.Long = False,
) -> Answer | None:
    """List blocks, oldest first."""
    params = {"from_height": from_height, "limit": limit}
    if follow:

        def advance(page: Json) -> tuple[Sequence[Json], Json]:
            return page["blocks"], {"from_height": page["blocks"][-1]["height"] + 1} if page["blocks"] else {}

        _follow(report, node, "chain.blocks", params, advance, lambda block, _: _block_row(block, long))
        return None
    page = _call(node, "chain.blocks", **params)
    if not page["blocks"]:
        raise Refused("chain.unknown_height", f"the node has no block {from_height}")
    return Answer(page, table("Blocks", BLOCK_COLUMNS, [_block_row(block, long) for block in page["blocks"]]))


@app.command("block", epilog=example("consilium chain block 5 --node demo/node-0"))
@reported_lookup
def block(
    node: options.Node,
    height: Annotated[
        int | None, argument("[HEIGHT]", "The block's height.", min=0, show_default="the newest block")
    ] = None,
    long: options.Long = False,
) -> Answer:
    """Show a block, and the sender, operations and outcome of each of its transactions."""
    details = _call(node, "chain.block", height=height)
    while details["next"] is not None:
        page = _call(node, "chain.block", height=details["block"]["height"], start=details["next"])
        details |= {"transactions": details["transactions"] + page["transactions"], "next": page["next"]}
    fields = [*zip(BLOCK_COLUMNS, _block_row(details["block"], long), strict=True)]
    fields += [(name, details["header"][name]) for name in ("parent", "state_root")]
    rows = [
        (entry["id"], _named(entry["sender"], details, long), _operation_names(entry), entry["code"])
        for entry in details["transactions"]
    ]
    transactions = [table("Transactions", ("id", "sender", "operations", "outcome"), rows)] if rows else []
    genesis_sheets = _sheets(_operation_sections(details["genesis_operations"]), details, long)
    return Answer(details, Group(sheet("Block", fields), *transactions, *genesis_sheets))


@app.command("transaction", epilog=example("consilium chain transaction 9f3e… --node demo/node-0"))
@reported_lookup
def transaction(
    node: options.Node,
    transaction_id: Annotated[
        bytes, argument("TRANSACTION", "The transaction's id.", parser=digits(32, "a transaction's id"))
    ],
    long: options.Long = False,
) -> Answer:
    """Show what a transaction did: its sender, decoded operations, results and events."""
    details = _call(node, "chain.transaction", id=transaction_id.hex())
    outcome = details["code"]
    if details["failed"] is not None:
        outcome += f" in operation {details['failed']}"
    fields = {name: details[name] for name in ("id", "height", "time_ms", "sender", "key", "certified")}
    fields["outcome"] = ": ".join(filter(None, (outcome, details["detail"])))
    sections = [("Transaction", fields), *_operation_sections(details["operations"])]
    sections += [
        (
            f"Event {event['cursor']}: {event['kind']}",
            {"subjects": event["subjects"], **(event["data"] or {})},
        )
        for event in details["events"]
    ]
    return Answer(details, Group(*_sheets(sections, details, long)))


def _operation_sections(operations: Sequence[Json]) -> Iterator[tuple[str, Json]]:
    for number, operation in enumerate(operations):
        body = (
            {"body": "no installed contract can read it"} if operation["body"] is None else operation["body"]
        )
        result = {f"result.{name}": value for name, value in (operation["result"] or {}).items()}
        yield f"Operation {number}: {one_line(operation['name'])}", body | result


def _sheets(sections: Iterable[tuple[str, Json]], result: Json, is_long: bool) -> list[RenderableType]:
    return [
        sheet(title, [(path, _named(text, result, is_long)) for path, text in _flatten(fields)])
        for title, fields in sections
    ]


def _cursor(text: str) -> str:
    try:
        return str(Cursor.parse(text))
    except ValueError:
        raise Refused("cli.bad_value", f"{text[:100]!r} is not a cursor such as 12.0") from None


@app.command(
    "events",
    epilog=example(
        "consilium chain events --node demo/node-0 --kind identity.enrolled",
        "consilium chain events --node demo/node-0 --follow",
    ),
)
@reported_lookup
def events(
    report: Report,
    node: options.Node,
    after: Annotated[
        str | None,
        option(
            "--after CURSOR",
            "Begin after this event.",
            parser=_cursor,
            show_default="the first event, or with --follow the next one",
        ),
    ] = None,
    kinds: Annotated[list[str] | None, option("--kind KIND", "Only events of this kind. Repeatable.")] = None,
    subject: Annotated[
        bytes | None, option("--subject ID", "Only events about this identity or object.", parser=identity_id)
    ] = None,
    limit: Limit = 100,
    follow: Follow = False,
    long: options.Long = False,
) -> Answer | None:
    """List events, oldest first. `--json` includes their decoded data."""
    for kind in kinds or ():  # The node may have an application that this machine lacks.
        if not is_event_kind(kind) and not _call(node, "chain.events", kinds=[kind], limit=1)["events"]:
            raise Refused(
                "cli.bad_value", f"--kind {kind[:100]!r} is not a kind of event, such as identity.enrolled"
            )
    if follow and after is None:
        after = str(Cursor(_call(node, "node.status")["height"] + 1, -1))
    params = {"after": after, "kinds": kinds or None, "subject": subject and subject.hex(), "limit": limit}

    def row_of(event: Json, page: Json) -> Sequence[object]:
        subjects = _named(", ".join(event["subjects"]), page, long)
        return event["cursor"], when(event["time_ms"]), event["kind"], subjects, event["transaction"]

    if follow:
        _follow(
            report,
            node,
            "chain.events",
            params,
            lambda page: (page["events"], {"after": page["next"]}),
            row_of,
        )
        return None
    page = _call(node, "chain.events", **params)
    if page["more"]:
        report.when_told(
            lambda: report.note(f"More events may follow. Add --after {page['next']} to see them.")
        )
    return Answer(page, table("Events", EVENT_COLUMNS, [row_of(event, page) for event in page["events"]]))


@app.command("validators", epilog=example("consilium chain validators --node demo/node-0"))
@reported_lookup
def validators(
    node: options.Node,
    height: Annotated[
        int | None,
        option("--height N", "Show the validators of this block.", min=0, show_default="the next block"),
    ] = None,
    long: options.Long = False,
) -> Answer:
    """List the validators, and show whose votes are missing and how many more failures the network can survive."""
    listing = _call(node, "chain.validators", height=height)
    tolerance = {} if height is not None else _call(node, "node.status").get("fault_tolerance", {})
    rows = [[one_line(entry["name"]), entry["key"], entry["institution"]] for entry in listing["validators"]]
    block_name = f"the next block ({listing['height']})" if height is None else f"block {height}"
    title = f"Validators of {block_name}, of which {listing['quorum']} must agree"
    if tolerance.get("failures_tolerated") is None:
        return Answer(listing, table(title, ("name", "key", "institution"), rows))
    reasons = {validator["key"]: validator["reason"] for validator in tolerance["missing_votes"]}
    rows = [[name, reasons.get(key, "votes"), key, institution] for name, key, institution in rows]
    notes = [f"{first} cannot reach {second}." for first, second in tolerance["broken_links"]]
    notes.append(f"The network can survive {plural(tolerance['failures_tolerated'], 'more failure')}.")
    shown: list[RenderableType] = [table(title, ("name", "state", "key", "institution"), rows)]
    shown += [Text(one_line(note)) for note in notes]
    return Answer(listing | {"fault_tolerance": tolerance}, Group(*shown))


@app.command("peers", epilog=example("consilium chain peers --node demo/node-0"))
@reported_lookup
def peers(node: options.Node, long: options.Long = False) -> Answer:
    """List the other nodes, with their addresses and the state of their connections."""
    listing = _call(node, "chain.peers")
    rows = [
        (
            one_line(peer["name"]),
            "connected" if peer["connected"] else "banned" if peer["banned_s"] else "not connected",
            timedelta(seconds=peer["duration_s"]),
            one_line(peer["address"] or ""),
            peer["height"] or "",
            "yes" if peer["is_validator"] else "no",
            peer["key"],
        )
        for peer in listing["peers"]
    ]
    return Answer(
        listing, table("Peers", ("name", "state", "for", "address", "height", "validator", "key"), rows)
    )


@app.command("mempool", epilog=example("consilium chain mempool --node demo/node-0"))
@reported_lookup
def mempool(node: options.Node, limit: Limit = 100, long: options.Long = False) -> Answer:
    """List the transactions that wait for a block."""
    listing = _call(node, "chain.mempool", limit=limit)
    rows = [
        (
            entry["id"],
            _named(entry["sender"], listing, long),
            _operation_names(entry),
            when(entry["valid_until"]),
        )
        for entry in listing["transactions"]
    ]
    title = f"{len(rows)} of {plural(listing['total'], 'waiting transaction')}"
    shown = (
        table(title, ("id", "sender", "operations", "expires"), rows)
        if rows
        else "No transaction is waiting."
    )
    return Answer(listing, shown)


def _block_row(summary: Json, is_long: bool) -> Sequence[object]:
    count = summary["transaction_count"]
    proposer = ("" if is_long else one_line(summary["proposer_name"])) or summary["proposer"] or ""
    return (
        summary["height"],
        when(summary["time_ms"]),
        "pruned" if count is None else count,
        proposer,
        summary["hash"],
    )


def _operation_names(entry: Json) -> str:
    counts: Counter[str] = Counter(entry["operations"])
    return one_line(", ".join(name if count == 1 else f"{name} ({count})" for name, count in counts.items()))


def _named(text: str, result: Json, is_long: bool) -> str:
    """Replace institutions' ids with the names that a result lists."""
    return text if is_long else _ID.sub(lambda match: one_line(result["names"].get(match[0], match[0])), text)


def _flatten(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield a decoded value as rows with dotted names, such as `records.0.digest`."""
    if isinstance(value, dict | list) and value:
        for name, member in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _flatten(member, f"{path}.{name}" if path else str(name))
    elif isinstance(value, int) and is_time(path, value):
        yield path.removesuffix("_ms"), when(value)
    else:
        text = one_line(value) if isinstance(value, str) else json.dumps(value)
        yield path, text if len(text) <= VALUE_CHARS_MAX else f"{text[:VALUE_CHARS_MAX]}…"
