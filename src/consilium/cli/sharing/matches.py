"""`consilium sharing matches`, `review` and `undo`: decide whether two providers' accounts are one person's."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import identifier, wall_ms
from consilium.appkit.cli.output import Answer, one_line, plural, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.audit import reviewer_of
from consilium.cli.context.exchange_store import audit, exchange_database
from consilium.cli.context.nodes import target
from consilium.cli.records.review import By
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

OwnAccount = Annotated[bytes, variant(options.Patient, "The institution's own account.")]
OtherAccount = Annotated[
    bytes, option("--other ID", "The other provider's account.", parser=identifier("a patient's id"))
]


@reported_lookup
def list_(
    node: options.NodeFolder,
    skip: Annotated[
        int, option("--skip N", "Leave out this many of the oldest pairs.", min=0, max=2**31)
    ] = 0,
    by: By = "",
) -> Answer:
    """List the oldest 50 doubtful pairs of accounts, with both registrations. The node need not be running."""
    from consilium.database.exchange import matches
    from consilium.formats.person_matching.discovery import describe

    with exchange_database(target(str(node))) as database:
        with database.read() as transaction:
            pairs = matches.doubtful(transaction, skip)
        if pairs:
            asyncio.run(audit(database, "doubtful matches: listed", by, {match.account for match in pairs}))
    json_output = [
        {
            "patient": match.account.hex(),
            "other": match.other.hex(),
            "provider": match.member.hex(),
            "time_ms": match.time_ms,
            "ours": describe(match.own_demographics),
            "theirs": describe(match.demographics),
        }
        for match in pairs
    ]
    rows = [
        (
            when(match.time_ms),
            match.account.hex(),
            _summary(describe(match.own_demographics)),
            match.member.hex(),
            match.other.hex(),
            _summary(describe(match.demographics)),
        )
        for match in pairs
    ]
    title = plural(len(pairs), "doubtful pair")
    columns = ("found", "patient", "our registration", "provider", "other", "their registration")
    return Answer(json_output, table(title, columns, rows) if rows else title)


@reported
def review(
    node: options.NodeFolder,
    patient: OwnAccount,
    other: OtherAccount,
    is_same_person: Annotated[
        bool | None, option("--same/--different", "Whether the two accounts are one person's.")
    ] = None,
    by: By = "",
) -> Answer:
    """Decide whether two accounts are one person's, with --same or --different.

    The gateway then links the accounts, or keeps them apart from now on.
    """
    from consilium.database.exchange import matches

    if is_same_person is None:
        raise Refused("cli.bad_value", "give either --same or --different")
    reviewer, outcome = reviewer_of(by).name, "confirmed" if is_same_person else "rejected"
    _decide(
        node,
        lambda transaction: matches.review(
            transaction, patient, other, reviewer, is_same_person=is_same_person
        ),
        f"match with another provider's account: {outcome}",
        by,
        patient,
    )
    consequence = "The gateway links the accounts." if is_same_person else "The accounts stay apart."
    return Answer(
        {"patient": patient.hex(), "other": other.hex(), "outcome": outcome},
        f"The match is {outcome}. {consequence}",
    )


@reported
def undo(node: options.NodeFolder, patient: OwnAccount, other: OtherAccount, by: By = "") -> Answer:
    """Undo a link between two people's accounts. `consilium sharing show --json` names the other account.

    The gateway ends the link, reverses what has spread through it, and tells everyone who read through it.
    """
    from consilium.database.exchange import matches

    reviewer = reviewer_of(by).name
    _decide(
        node,
        lambda transaction: matches.undo(transaction, patient, other, reviewer, wall_ms()),
        "link to another provider's account: undone",
        by,
        patient,
    )
    return Answer(
        {"patient": patient.hex(), "other": other.hex(), "outcome": "undone"},
        "The link is marked as wrong. The gateway ends it, and tells everyone who read through it.",
    )


def _decide(
    node: Path, change: Callable[[DatabaseTransaction], None], description: str, name: str, patient: bytes
) -> None:
    with exchange_database(target(str(node))) as database:
        with database.write() as transaction:
            change(transaction)
        asyncio.run(audit(database, description, name, [patient]))


def _summary(details: Any) -> str:
    """Join the values of a registration's description in one line."""
    if isinstance(details, dict):
        details = list(details.values())
    if isinstance(details, list | tuple):
        return ", ".join(filter(None, map(_summary, details)))
    return one_line(str(details or ""))
