"""Store consents that applications propose, until the patient signs them.

A proposal is validated immediately, so that the application learns if the ledger cannot represent it. Staff give
the file to the patient, who grants it with `consilium consent import`. It uses ledger ids throughout, so no name
mapping is needed. Validation uses placeholder compartments, because only the patient knows the real category map.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from html import escape
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.client.crypto.envelope import reference_tag
from consilium.client.session import Session, new_id
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.people.teams import TEAMS
from consilium.database import Database
from consilium.formats import strict
from consilium.formats.fhir.values import references
from consilium.gateway.protocols.consent.description import sentences
from consilium.gateway.protocols.consent.intake import CONSENT_BYTES_MAX
from consilium.gateway.protocols.consent.schema import LIFETIME_MS, PROPOSALS, SCHEMA, save_proposal
from consilium.gateway.shared.state import rows
from consilium.ingest import denials
from consilium.ingest.consent.actors import identities_in
from consilium.ingest.consent.choices import review_reason
from consilium.ingest.consent.fhir_import import DEFAULT_PURPOSES, Known, placeholder_class_map, read_consent
from consilium.ingest.consent.normalisation import consent_from_json
from consilium.ingest.consent.terminology import ConsentRefused
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

DRAFTS_MAX: Final = 10_000
DRAFTS_PER_PATIENT_MAX: Final = 16
PAGE_SIZE: Final = 200
PREFIX: Final = "proposed-"
"""The id prefix that distinguishes unsigned Consents from granted ones."""
WAITING: Final = ("active", "draft", "proposed")
"""The statuses with which applications may post an unsigned Consent."""


class ProposedConsent(NamedTuple):
    """An unsigned Consent. `file` is the document to sign, and `description` describes it in sentences."""

    id: str
    patient: bytes
    file: bytes
    description: tuple[str, ...]
    created_s: float


class ProposalEntry(NamedTuple):
    """A proposal's position among all proposals, its id without PREFIX, and its patient."""

    position: int
    id: str
    patient: bytes


class Drafts:
    """The store of proposed consents. The constructor and the synchronous methods block."""

    def __init__(self, database: Database, clock_s: Callable[[], float] = wall_s) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._clock_s = clock_s

    async def propose(self, session: Session, raw: bytes, base: str = "") -> ProposedConsent:
        """Validate and store a proposed Consent. `base` is the endpoint's URL, which references may start with.

        Raises:
            Refused: `consent.*` if the ledger cannot represent it, `identity.unknown` if a party is not enrolled,
                or
                `gateway.drafts_full`.
        """
        if len(raw) > CONSENT_BYTES_MAX:
            raise Refused("bundle.oversized", f"{len(raw)} bytes; the limit is {CONSENT_BYTES_MAX}")
        resource = _to_sign(consent_from_json(raw), base)
        patient, description = await _validate(session, resource)
        file = msgspec.json.format(msgspec.json.encode(resource), indent=1) + b"\n"
        proposal_id = new_id()
        await self._database.run(self._store, patient, proposal_id, file)
        return ProposedConsent(PREFIX + proposal_id.hex(), patient, file, description, self._clock_s())

    async def request_review(
        self, session: Session, proposal: ProposedConsent, sent_consent: dict[str, Any]
    ) -> None:
        """Open a review item if a proposal's sender believes that it restricts sharing. A repetition opens none."""
        if reason := review_reason(sent_consent):
            finding = denials.not_applied(proposal.patient, sent_consent, denials.SOURCE, reason)
            await denials.Denials(session, self._database).hold(
                replace(finding, label=f"Consent {proposal.id}")
            )

    async def find(self, session: Session, consent_id: str) -> ProposedConsent | None:
        """Return a proposal by its Consent id, or None if it is unknown or has expired."""
        return next(iter(await self._load(session, PROPOSALS.c.id == consent_id.removeprefix(PREFIX))), None)

    async def of(self, session: Session, patient: bytes) -> list[ProposedConsent]:
        """Return a patient's proposals, oldest first."""
        return await self._load(session, PROPOSALS.c.patient == self._database.patient_ref(patient))

    def after(self, position: int) -> list[ProposalEntry]:
        """Return the next proposals after a position, a bounded number at a time."""
        page_query = (
            sa.select(PROPOSALS.c.position, PROPOSALS.c.id, PROPOSALS.c.patient_id)
            .where(PROPOSALS.c.position > position, self._is_current())
            .order_by(PROPOSALS.c.position)
            .limit(PAGE_SIZE)
        )
        with self._database.read() as transaction:
            proposal_rows = transaction.execute(page_query).all()
            return [
                ProposalEntry(row.position, row.id, transaction.decrypt(row.patient_id))
                for row in proposal_rows
            ]

    async def withdraw(self, consent_id: str) -> None:
        """Delete a proposal. A copy that the patient already has can still be signed."""

        def delete() -> None:
            with self._database.write() as transaction:
                transaction.execute(
                    PROPOSALS.delete().where(PROPOSALS.c.id == consent_id.removeprefix(PREFIX))
                )

        await self._database.run(delete)

    def sweep(self) -> None:
        """Delete the expired proposals."""
        rows.delete_expired(self._database, PROPOSALS, self._now_ms())

    async def _load(self, session: Session, condition: sa.ColumnElement[bool]) -> list[ProposedConsent]:
        def read() -> list[tuple[str, bytes, int]]:
            query = PROPOSALS.select().where(condition, self._is_current()).order_by(PROPOSALS.c.position)
            with self._database.read() as transaction:
                proposal_rows = transaction.execute(query).all()
                return [
                    (row.id, transaction.decrypt(row.file), row.until_ms - LIFETIME_MS)
                    for row in proposal_rows
                ]

        proposals = []
        for proposal_id, file, created_ms in await self._database.query(read):
            with suppress(ConsentRefused):  # The consent period has ended.
                patient, description = await _validate(session, consent_from_json(file))
                proposals.append(
                    ProposedConsent(PREFIX + proposal_id, patient, file, description, created_ms / 1_000)
                )
        return proposals

    def _store(self, patient: bytes, proposal_id: bytes, file: bytes) -> None:
        patient_condition = PROPOSALS.c.patient == self._database.patient_ref(patient)
        with self._database.write() as transaction:
            if (
                rows.count(transaction, PROPOSALS, self._is_current()) >= DRAFTS_MAX
                or rows.count(transaction, PROPOSALS, self._is_current(), patient_condition)
                >= DRAFTS_PER_PATIENT_MAX
            ):
                raise Refused(
                    "gateway.drafts_full",
                    f"the limits are {DRAFTS_PER_PATIENT_MAX} per patient and {DRAFTS_MAX} in total",
                )
            save_proposal(transaction, proposal_id.hex(), patient, file, self._now_ms())

    def _is_current(self) -> sa.ColumnElement[bool]:
        return PROPOSALS.c.until_ms > self._now_ms()

    def _now_ms(self) -> int:
        return int(self._clock_s() * 1_000)


def as_resource(proposal: ProposedConsent) -> dict[str, Any]:
    """Return a proposal as a Consent with the status `proposed` and a plain-language narrative."""
    paragraphs = "".join(f"<p>{escape(sentence)}</p>" for sentence in proposal.description)
    return {
        **msgspec.json.decode(proposal.file, type=dict[str, Any]),
        "id": proposal.id,
        "status": "proposed",
        "text": {
            "status": "generated",
            "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{paragraphs}</div>',
        },
    }


def _to_sign(resource: dict[str, Any], base: str) -> dict[str, Any]:
    """Return the Consent to sign: active, and with references that are independent of this endpoint."""
    if resource.get("status") not in WAITING:
        raise ConsentRefused("Consent.status", f"{resource.get('status')!r}: propose it as `proposed`")
    relative_resource = with_relative_references(resource, base.rstrip("/") + "/" if base else "")
    return {
        **{name: value for name, value in relative_resource.items() if name not in ("id", "meta")},
        "status": "active",
    }


def with_relative_references(value: Any, base: str) -> Any:
    """Rewrite absolute URLs and ledger identifiers as relative references."""
    if isinstance(value, list):
        return [with_relative_references(child, base) for child in value]
    if not isinstance(value, dict):
        return value
    rewritten_object = {name: with_relative_references(child, base) for name, child in value.items()}
    reference, identifier = rewritten_object.get("reference"), rewritten_object.get("identifier")
    if isinstance(reference, str):
        rewritten_object["reference"] = reference.removeprefix(base)
    elif (
        isinstance(identifier, dict)
        and identifier.get("system") == IDENTITY_SYSTEM
        and "type" in rewritten_object
    ):
        rewritten_object["reference"] = f"{rewritten_object['type']}/{identifier.get('value')}"
    return rewritten_object


async def _validate(session: Session, resource: dict[str, Any]) -> tuple[bytes, tuple[str, ...]]:
    """Validate a Consent, and return its patient and its description in sentences."""
    ids_by_reference = identities_in(resource)
    patient_element = resource.get("patient")
    reference = patient_element.get("reference") if isinstance(patient_element, dict) else None
    patient = ids_by_reference.get(str(reference))
    if patient is None:
        raise ConsentRefused("Consent.patient", f"{str(reference)[:100]} is not a patient on the ledger")
    network_settings = await session.state(SETTINGS) or DEFAULTS
    class_map = placeholder_class_map(session.chain_id, patient)
    context = Known(
        patient=patient,
        class_map=class_map,
        parties=ids_by_reference,
        patients=ids_by_reference,
        zone=strict.date_zone(),
        default_purposes={**DEFAULT_PURPOSES, "patient-privacy": tuple(network_settings.policy_purposes)},
    )
    draft = read_consent(resource, context, await session.tip_ms())
    actors = [actor for provision in draft.provisions for actor in provision.actors or []]
    for party in dict.fromkeys((patient, draft.performer, *actors)):
        if await session.state(IDENTITIES, party) is None and await session.state(TEAMS, party) is None:
            raise Refused("identity.unknown", party.hex())
    references_by_tag = {
        reference_tag(resource_reference): resource_reference for resource_reference in references(resource)
    }
    return patient, (*sentences(draft, class_map, references_by_tag), *draft.notes)
