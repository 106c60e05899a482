"""Import a FHIR Consent: store the original as an encrypted record, then grant it on the ledger.

The original is stored first, in the restricted category, so that the signed document is kept even if the grant
fails. A Consent that the ledger cannot represent is rejected before anything is stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.client.crypto.envelope import RESOURCE_ID_CHARS_MAX, HeaderFields
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.contracts.people.attestation import Attestation
from consilium.ingest.consent.fhir_import import Draft, Known, read_consent
from consilium.ingest.consent.normalisation import consent_from_json
from consilium.ingest.payloads import FHIR_JSON
from consilium.ledger.errors import Refused

CONSENT_BYTES_MAX: Final = 1024 * 1024


class TakenIn(NamedTuple):
    """The ids of the granted consent and of its stored original, and the parsed draft."""

    consent: bytes
    source: bytes
    draft: Draft


def read_original(raw: bytes, context: Known, now_ms: int) -> Draft:
    """Parse and convert a FHIR Consent file. Raises Refused `bundle.oversized`, ConsentRefused."""
    if len(raw) > CONSENT_BYTES_MAX:
        raise Refused("bundle.oversized", f"{len(raw)} bytes; the limit is {CONSENT_BYTES_MAX}")
    return read_consent(consent_from_json(raw), context, now_ms)


def original_payload(raw: bytes) -> Payload:
    """Return the original Consent as a record payload in the restricted category."""
    identifier = consent_from_json(raw).get("id") or ""
    header = HeaderFields("Consent", identifier[:RESOURCE_ID_CHARS_MAX], FHIR_JSON, labels=("R",))
    return Payload(raw, header, (RESTRICTED,))


async def take_consent(
    institution: Session,
    performer: Session,
    raw: bytes,
    known: Known,
    *,
    vaults: Sequence[RpcClient] = (),
    countersignature: Attestation | None = None,
) -> TakenIn:
    """Record the original as `institution`, then grant the consent as `performer` (the patient or a representative).

    Raises:
        Refused: `consent.not_the_patient` if the Consent names another performer, or as `read_original`,
            `records.import_records` and `consenting.grant_provisions`.
    """
    now_ms = int((await institution.rpc.status())["tip_time_ms"])
    draft = read_original(raw, known, now_ms)
    if performer.identity != draft.performer:
        raise Refused("consent.not_the_patient", f"the Consent was signed by {draft.performer.hex()}")
    import_result = await records.import_records(
        institution, draft.patient, [original_payload(raw)], class_map=known.class_map, vaults=vaults
    )
    (source_record_id,) = import_result.records
    consent_id, _ = await consenting.grant_provisions(
        performer,
        draft.provisions,
        patient=draft.patient,
        conditions=draft.conditions,
        vaults=vaults,
        source=source_record_id,
        transferable=draft.transferable,
        countersignature=countersignature,
    )
    return TakenIn(consent_id, source_record_id, draft)
