"""`consilium emergency notices`: list a patient's notifications, with the ids needed to act on them."""

from __future__ import annotations

from typing import Any, Final

from rich.console import Group

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, table
from consilium.client.operations.consent import emergency
from consilium.client.operations.consent.emergency import Notice
from consilium.client.operations.network.history import records_of
from consilium.client.session import Session

WORDS: Final = {
    "access.notice": "records were opened in an emergency",
    "corrections.corrected": "a record was corrected",
    "corrections.read_before": "a record that you read was corrected",
    "emergency.closed": "an emergency ended",
    "emergency.declared": "an emergency was declared",
    "emergency.rate_alarm": "a clinician declares many emergencies",
    "emergency.review_overdue": "the review of an emergency is overdue",
    "emergency.reviewed": "an emergency was reviewed",
    "summary.opened": "an emergency summary was opened",
    "writing.confirmed": "a record added without a reason was confirmed",
    "writing.hidden": "a record added without a reason was hidden",
    "writing.unfounded": "something was recorded without a reason",
}
_TO_DO: Final = (
    "Records that were added without a reason are unconfirmed. The patient can run consilium records "
    "confirm RECORD, or consilium records hide RECORD"
)


async def notices(session: Session, patient: options.Patient) -> Answer:
    """Show the notifications of a patient, clinician or institution.

    They cover emergency access and its review, records added without a reason, and corrections to records that the
    recipient owns or has read.
    """
    await require_known(session.rpc, patient)
    found = await emergency.notices_of(session.rpc, patient)
    first: dict[bytes, bytes] = {}
    if any(one.bundle for one in found):
        # Give a patient a record id for `records hide`. An author's notices span many charts, and keep the bundle
        # id.
        for line in await records_of(session.rpc, patient):
            first.setdefault(line.bundle, line.record)
    value = [_value(one, one.record if one.bundle is None else first.get(one.bundle)) for one in found]
    rows = [(when(one["time_ms"]), one["words"], one["institution"] or "", _about(one)) for one in value]
    shown: Any = table(f"{len(rows)} notices", ("time", "what", "recorded by", "about"), rows)
    return Answer(value, Group(shown, _TO_DO) if first else shown)


def _value(one: Notice, record: bytes | None) -> dict[str, Any]:
    return {
        "time_ms": one.time_ms,
        "kind": one.kind,
        "words": WORDS[one.kind],
        "emergency": None if one.glass is None else one.glass.hex(),
        "institution": None if one.author is None else one.author.hex(),
        "bundle": None if one.bundle is None else one.bundle.hex(),
        "record": None if record is None else record.hex(),
        "outdated": None if one.outdated is None else one.outdated.hex(),
        "transaction": one.transaction.hex(),
    }


def _about(one: dict[str, Any]) -> str:
    kind = next((kind for kind in ("emergency", "record", "bundle") if one[kind]), None)
    return "" if kind is None else f"{kind} {one[kind]}"
