"""Remember the cards that were shown, and record a clinician's override in the chart as a DetectedIssue.

Source: HL7 CDS Hooks 2.0, "Feedback"; FHIR R4 detectedissue.html.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final
from uuid import UUID, uuid5

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter

from consilium.appkit import filing
from consilium.client.documents.overrides import RECORD_SYSTEM
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.database import chart_entries
from consilium.formats import dates
from consilium.formats.decision_support import Card
from consilium.formats.decision_support.cards import SUMMARY_CHARS_MAX, one_line
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.cds.charts import ReadableChart
from consilium.gateway.protocols.cds.messages import Outcome, OverrideReason
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ingest.classification.classifier import UNCLASSIFIED_LABEL
from consilium.ledger.errors import Refused

FEEDBACK_WINDOW_MS: Final = 24 * 3_600_000
RESPONSES_MAX: Final = 200_000
REASON_SYSTEM: Final = "urn:consilium:cds:override-reason"
OVERRIDE_REASONS: Final = [
    {"system": REASON_SYSTEM, "code": code, "display": display}
    for code, display in {
        "benefit-outweighs-risk": "The benefit outweighs the risk",
        "tolerated": "The patient has tolerated this before",
        "will-monitor": "I will monitor the patient or adjust the dose",
        "record-incorrect": "The record is incorrect or out of date",
        "patient-declined": "The patient has declined",
    }.items()
]
_ACT_CODES: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_ISSUE_CODES: Final = {"allergy": "ALGY", "duplicate": "DUPTHPY", "interaction": "DRG"}
_SEVERITIES: Final = {"critical": "high", "warning": "moderate", "info": "low"}
_SENDER: Final = "decision support"
"""The sender name under which overrides are written. It contains a space, so it cannot equal a SMART client id."""
_FILER: Final = "cds"

_log = structlog.get_logger("gateway")


class ShownCard(msgspec.Struct, frozen=True, array_like=True):
    """The details of a card that are needed to record its override.

    `is_local` is true if all of its sources are the institution's own records in the patient's account.
    """

    kind: str
    indicator: str
    summary: str
    rule: str
    digest: str
    sources: list[str]
    is_sensitive: bool
    is_local: bool = False


class ShownResponse(msgspec.Struct, frozen=True, array_like=True):
    """The cards of one response. `caller` is the sender who may give feedback, and `user` the hook's `userId`."""

    caller: bytes
    user: str
    practitioner: bytes
    patient: bytes
    cards: list[ShownCard]


class Overrides:
    """Gives cards their ids, and handles the feedback on them. The constructor blocks."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._shown_responses = ExpiringMap(
            services.database, "cards", ShownResponse, RESPONSES_MAX, lambda: services.session.clock_ms
        )
        self.metrics = CollectorRegistry()
        self._override_counter = Counter(
            "consilium_cds_overrides",
            "Overridden decision support cards, by rule.",
            ["rule"],
            registry=self.metrics,
        )

    async def remember(
        self,
        requester: FhirRequester,
        user_id: str,
        patient: bytes,
        chart: ReadableChart,
        cards: Sequence[Card],
    ) -> list[dict[str, Any]]:
        """Return the cards as JSON with their ids. If they cannot be stored, they are returned without ids."""
        response_id = UUID(bytes=secrets.token_bytes(15) + b"\0", version=4)
        shown_cards = [_shown_card(card, chart, patient, self._services.session.identity) for card in cards]
        shown_response = ShownResponse(
            requester.sender, user_id, requester.session.identity, patient, shown_cards
        )
        until_ms = self._services.session.clock_ms + FEEDBACK_WINDOW_MS
        try:
            await self._services.database.run(
                self._shown_responses.add, response_id.hex, shown_response, until_ms, patient
            )
        except Refused as refusal:
            _log.error("gateway.cards_not_stored", code=refusal.code)
            return [card.to_json() for card in cards]
        # The last byte of a card's id is its position, so that a response needs only one row.
        return [_with_id(card, UUID(int=response_id.int + position)) for position, card in enumerate(cards)]

    async def find(self, requester: FhirRequester, outcome: Outcome) -> tuple[ShownResponse, ShownCard]:
        """Return a card that this caller has received. Raises Refused `gateway.not_found`."""
        with contextlib.suppress(ValueError):
            response_id, position = divmod(UUID(outcome.card).int, 256)
            shown_response = await self._services.database.query(
                self._shown_responses.find, UUID(int=response_id * 256).hex
            )
            if (
                shown_response is not None
                and shown_response.caller == requester.sender
                and position < len(shown_response.cards)
            ):
                return shown_response, shown_response.cards[position]
        raise unknown_card(outcome)

    async def record(
        self, requester: FhirRequester, base: str, card: ShownCard, issue: dict[str, Any]
    ) -> None:
        """Queue an override for the chart. Recording it again changes nothing."""
        writer = replace(requester, scopes=UnrestrictedScopes(), client=_SENDER)
        request = WriteRequest("PUT", issue["resourceType"], issue["id"], raw=encode(issue), value=issue)
        (write_result,) = await self._services.writer.write(writer, [request], base)
        if write_result.status == 201:
            self._count(card)

    async def file(self, card: ShownCard, issue: dict[str, Any]) -> None:
        """File an override for the next batch, so that its time does not identify the prescription's patient."""

        def store() -> bool:
            name = chart_entries.Name(_FILER, filing.patient_of(issue), issue["resourceType"], issue["id"])
            with self._services.database.write() as transaction:
                is_new = chart_entries.find(transaction, name) is None
                filing.add(transaction, _FILER, issue)
                return is_new

        if await self._services.database.run(store):
            self._count(card)

    def _count(self, card: ShownCard) -> None:
        # The metrics need no token, and the row of a sensitive card could reveal a phenotype.
        self._override_counter.labels("sensitive" if card.is_sensitive else card.rule).inc()


def unknown_card(outcome: Outcome) -> Refused:
    """Return the error for a card that does not exist, has expired, or was shown to someone else."""
    return Refused(
        "gateway.not_found", f"you have not received the card {outcome.card[:40]!r} in the last 24 hours"
    )


def detected_issue(response: ShownResponse, card: ShownCard, outcome: Outcome) -> dict[str, Any]:
    """Return the record of an override. Raises Refused `gateway.bad_request`.

    All of the institution's clinicians can read it, so it refers to the card's sources and does not quote them. It
    names the rule, which implies their content, only if those clinicians can read the sources too. A chart leaves out
    a sensitive override if its reader may not read the sources (`charts.overrides`).
    """
    try:
        outcome_time = dates.format_instant(dates.to_ms(dates.parse_datetime(outcome.outcome_timestamp)))
    except ValueError, OverflowError:
        raise Refused("gateway.bad_request", "outcomeTimestamp: expected a date and a time") from None
    override_reason = outcome.override_reason or OverrideReason()
    reason_texts = (
        [override_reason.reason.display or override_reason.reason.code] if override_reason.reason else []
    )
    reason_text = (
        one_line(". ".join(filter(None, (*reason_texts, override_reason.user_comment.strip()))))
        or "No reason was given"
    )
    action: dict[str, Any] = {"text": f"Overridden: {reason_text}"}
    if override_reason.reason is not None:
        action["coding"] = [msgspec.to_builtins(override_reason.reason)]
    kind_suffix = "" if card.is_sensitive else f" ({card.kind})"
    code: dict[str, Any] = {"text": f"Decision support alert{kind_suffix}"}
    if card.kind in _ISSUE_CODES and not card.is_sensitive:
        code["coding"] = [{"system": _ACT_CODES, "code": _ISSUE_CODES[card.kind]}]
    clinician = {"identifier": {"system": IDENTITY_SYSTEM, "value": response.practitioner.hex()}}
    issue = {
        "resourceType": "DetectedIssue",
        "id": str(UUID(outcome.card)),
        "identifier": [{"system": "urn:ietf:rfc:3986", "value": UUID(outcome.card).urn}],
        "status": "final",
        "code": code,
        "severity": _SEVERITIES[card.indicator],
        "patient": {"reference": f"Patient/{response.patient.hex()}"},
        "identifiedDateTime": outcome_time,
        "mitigation": [{"action": action, "date": outcome_time, "author": clinician}],
    }
    if card.is_local and not card.is_sensitive:
        issue["detail"] = f"{card.summary}. Rule: {card.rule}." if card.summary else f"Rule: {card.rule}."
        if card.digest:
            issue["reference"] = f"urn:sha256:{card.digest}"
    if card.sources:
        records = [
            {"identifier": {"system": RECORD_SYSTEM, "value": record_id}} for record_id in card.sources
        ]
        issue["evidence"] = [{"detail": records}]
    if card.is_sensitive:  # A reader does not know a record's category.
        issue["meta"] = {"security": [UNCLASSIFIED_LABEL]}
    return issue


def _shown_card(card: Card, chart: ReadableChart, patient: bytes, institution: bytes) -> ShownCard:
    entries = chart.entries_of(card.records)
    # A reference to a linked account's record would reveal the link.
    sources = [entry.record.hex() for entry in entries if entry.record and entry.patient == patient]
    if chart.is_sensitive(card) and any(entry.patient != patient for entry in entries):
        sources = []  # Whoever may read the named sources would otherwise see the override.
    return ShownCard(
        card.kind,
        card.indicator,
        "" if entries else one_line(card.summary, SUMMARY_CHARS_MAX),
        card.rule.id,
        card.rule.digest,
        sources,
        chart.is_sensitive(card),
        is_local=all((entry.author, entry.patient) == (institution, patient) for entry in entries),
    )


def _with_id(card: Card, card_id: UUID) -> dict[str, Any]:
    card_json = {"uuid": str(card_id), **card.to_json()}
    if card.kind not in ("no-alerts", "not-checked"):
        card_json["overrideReasons"] = OVERRIDE_REASONS
    if card.order and card.indicator == "critical":
        action = {"type": "delete", "description": "Remove this draft order.", "resourceId": card.order}
        suggestion = {
            "label": "Remove the order",
            "uuid": str(uuid5(card_id, "remove")),
            "actions": [action],
        }
        card_json |= {"suggestions": [suggestion], "selectionBehavior": "at-most-one"}
    return card_json
