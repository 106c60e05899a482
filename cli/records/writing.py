"""`consilium records order`, `confirm`, `hide`, and `consilium governance stop`, `unfounded`: the right to write."""

from __future__ import annotations

from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import Subject
from consilium.appkit.cli.inputs import identifier, identity_id, when
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, committed, institution, signed, unsigned
from consilium.client.operations.records import corrections, writing
from consilium.client.session import Session

charts = Subject()
"""Commands of `consilium records`."""
network = Subject()
"""Commands of `consilium governance`."""

Record = Annotated[bytes, argument("RECORD", "One of its records.", parser=identifier("a record's id"))]


@charts.command(
    "order",
    epilog=example("consilium records order --node demo/node-0 --patient 5b0c… --author 9f3e… --until 30d"),
)
@signed(by=anybody)
async def order(
    session: Session,
    patient: options.Patient,
    author: Annotated[
        bytes, option("--author ID", "Who is to record: a laboratory, say.", parser=identity_id)
    ],
    until: options.Until,
) -> Answer:
    """Order something from another institution, or refer a patient to it: until then it has a reason to record.

    By the patient, or by an institution that has a reason itself, and its staff. At most a year ahead.
    """
    made, done = await writing.order(session, patient, author, until)
    value = {"order": made.hex(), "not_after_ms": until, **committed(done)}
    return Answer(value, f"order {made.hex()}: {author.hex()} has a reason to record until {when(until)}")


@charts.command(
    "confirm", epilog=example("consilium records confirm 31c4… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=anybody)
async def confirm(session: Session, record: Record) -> Answer:
    """Confirm what somebody recorded without a reason, with its whole bundle: by the patient, or who speaks for
    them."""
    done = await writing.confirm(session, record)
    return Answer({"record": record.hex(), **committed(done)}, f"record {record.hex()} is confirmed")


@charts.command("hide", epilog=example("consilium records hide 31c4… --node demo/node-0 --wallet ada.wallet"))
@signed(by=anybody)
async def hide(session: Session, record: Record) -> Answer:
    """Hide what somebody recorded without a reason, with its whole bundle: by the patient, or who speaks for them.

    It is left out of ordinary listings, and its author is told. `records confirm` brings it back.
    """
    done = await writing.hide(session, record)
    return Answer({"record": record.hex(), **committed(done)}, f"record {record.hex()} is hidden")


@charts.command(
    "correct",
    epilog=example("consilium records correct 31c4… --by 88e0… --node demo/node-0"),
)
@signed(by=anybody)
async def correct(
    session: Session,
    record: Annotated[bytes, argument("RECORD", "What is outdated.", parser=identifier("a record's id"))],
    by: Annotated[
        bytes, option("--by ID", "The record that takes its place.", parser=identifier("a record's id"))
    ],
) -> Answer:
    """Have a record take the place of another, and tell who read that: by the institution that recorded both.

    Readers get the newest version, and the others with `records read --older`. An erasure of one erases all.
    `records import` does this by itself where a file has a new version of what was imported before.
    """
    told = (await corrections.correct(session, {by: record}))[record]
    readers = sorted({one.reader.hex() for one in told})
    value = {"record": by.hex(), "outdated": record.hex(), "told": readers}
    return Answer(value, f"record {by.hex()} takes its place; readers who are told: {len(readers)}")


@network.command("unfounded", epilog=example("consilium governance unfounded --node demo/node-0"))
@unsigned
async def unfounded(session: Session) -> Answer:
    """List the institutions that recorded without a reason lately, and what patients made of it."""
    lines = await writing.unfounded(session.rpc)
    value = [
        {
            "institution": line.institution.hex(),
            "written": line.written,
            "confirmed": line.confirmed,
            "hidden": line.hidden,
            "stopping": [one.hex() for one in line.stopping],
            "stopped_until_ms": line.stopped_until_ms or None,
        }
        for line in lines
    ]
    rows = [
        (
            line.institution.hex(),
            line.written,
            line.confirmed,
            line.hidden,
            len(line.stopping),
            when(line.stopped_until_ms) if line.stopped_until_ms else "",
        )
        for line in lines
    ]
    columns = ("institution", "bundles", "confirmed", "hidden", "to be stopped by", "stopped until")
    return Answer(value, table(f"{len(lines)} institutions recorded without a reason", columns, rows))


@network.command("stop", epilog=example("consilium governance stop 9f3e… --node demo/node-0"))
@signed(by=institution)
async def stop(
    session: Session,
    author: Annotated[bytes, argument("ID", "The institution.", parser=identity_id)],
) -> Answer:
    """Say, as the node's institution, that another is to record nothing without a reason for 90 days.

    It takes effect with a quorum of the validators. What has a reason is still recorded.
    """
    done = await writing.stop(session, author)
    return Answer({"institution": author.hex(), **committed(done)}, f"counted against {author.hex()}")
