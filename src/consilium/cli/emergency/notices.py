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

TEXT_BY_KIND: Final = {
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
_UNCONFIRMED_HINT: Final = (
    "Records that were added without a reason are unconfirmed. The patient can run consilium records "
    "confirm RECORD, or consilium records hide RECORD"
)


async def notices(session: Session, patient: options.Patient) -> Answer:
    """Show the notifications of a patient, clinician or institution.

    They cover emergency access and its review, records added without a reason, and corrections to records that the
    recipient owns or has read.
    """
    await require_known(session.rpc, patient)
    all_notices = await emergency.notices_of(session.rpc, patient)
    first_record_by_bundle: dict[bytes, bytes] = {}
    if any(notice.bundle for notice in all_notices):
        # Give a patient a record id for `records hide`. An author's notices span many charts, and keep the bundle
        # id.
        for record_line in await records_of(session.rpc, patient):
            first_record_by_bundle.setdefault(record_line.bundle, record_line.record)
    notice_values = [
        _notice_json(
            notice, notice.record if notice.bundle is None else first_record_by_bundle.get(notice.bundle)
        )
        for notice in all_notices
    ]
    rows = [
        (when(notice["time_ms"]), notice["words"], notice["institution"] or "", _describe_subject(notice))
        for notice in notice_values
    ]
    notice_table: Any = table(f"{len(rows)} notices", ("time", "what", "recorded by", "about"), rows)
    return Answer(
        notice_values, Group(notice_table, _UNCONFIRMED_HINT) if first_record_by_bundle else notice_table
    )


def _notice_json(notice: Notice, record_id: bytes | None) -> dict[str, Any]:
    return {
        "time_ms": notice.time_ms,
        "kind": notice.kind,
        "words": TEXT_BY_KIND[notice.kind],
        "emergency": None if notice.glass is None else notice.glass.hex(),
        "institution": None if notice.author is None else notice.author.hex(),
        "bundle": None if notice.bundle is None else notice.bundle.hex(),
        "record": None if record_id is None else record_id.hex(),
        "outdated": None if notice.outdated is None else notice.outdated.hex(),
        "transaction": notice.transaction.hex(),
    }


def _describe_subject(notice: dict[str, Any]) -> str:
    kind = next((kind for kind in ("emergency", "record", "bundle") if notice[kind]), None)
    return "" if kind is None else f"{kind} {notice[kind]}"
