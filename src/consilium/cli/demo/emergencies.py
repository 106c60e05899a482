"""Steps of the full demo (`proofs`): consent for sensitive records, and two-person break-glass access."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from consilium.client.operations.consent import consent as consenting, emergency
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records as recording
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.runtime.clock import wall_ms
from consilium.testkit.local_cluster import LocalCluster

HOUR_MS = 3_600 * 1_000
NODES = 4
ISSUERS = (2, 3)
"""The institutions of a local cluster that issue credentials."""

RequestRecords = Callable[[Session, str, tuple[bytes, ...], bool], Awaitable[int]]
"""Requests records for a purpose, checks the expected decision, and returns how many matched the originals."""
PrintLine = Callable[[str], None]


@dataclass(frozen=True)
class Ward:
    """Two practitioners of one institution, with licences that another institution issued and bound to their keys."""

    institution: int
    lee: Wallet
    kim: Wallet
    licences: tuple[bytes, bytes]


async def consent_to_sensitive(
    owner: Session,
    reader: Session,
    sensitive_records: tuple[bytes, ...],
    request_records: RequestRecords,
    print_line: PrintLine,
) -> int:
    """Show that sensitive records need a consent for their own compartments. Return the number of records read."""
    patient_state = await owner.state(records.PATIENTS, owner.identity)
    compartments = list(patient_state.compartments) if patient_state is not None else []
    compartments_by_id = {
        compartment_id: await owner.state(records.COMPARTMENTS, compartment_id)
        for compartment_id in compartments
    }
    general_ids = [
        compartment_id
        for compartment_id, compartment in compartments_by_id.items()
        if compartment is not None and compartment.general
    ]
    sensitive_ids = []
    for record_id in sensitive_records:
        record_state = await owner.state(records.RECORDS, record_id)
        sensitive_ids += [] if record_state is None else [record_state.compartment, *record_state.also]
    now_ms = wall_ms()

    async def grant_consent(compartment_ids: list[bytes]) -> bytes:
        consent_id, _ = await consenting.grant(
            owner,
            reader.identity,
            ["TREAT"],
            not_before_ms=now_ms - HOUR_MS,
            not_after_ms=now_ms + HOUR_MS,
            compartments=compartment_ids,
        )
        return consent_id

    general_consent_id = await grant_consent(general_ids)
    print_line("  the patient consents to the general category only; a request for the sensitive records:")
    await request_records(reader, "TREAT", sensitive_records, False)
    sensitive_consent_id = await grant_consent(list(dict.fromkeys(sensitive_ids)))
    print_line(
        "  the patient consents to these compartments too; on the next request, two custodians decrypt them "
        "together:"
    )
    identical_count = await request_records(reader, "TREAT", sensitive_records, True)
    for consent_id in (general_consent_id, sensitive_consent_id):
        await consenting.revoke(owner, consent_id)
    return identical_count


async def enrol_ward(cluster: LocalCluster, institution_index: int) -> Ward:
    """Enrol two practitioners, with licences from an institution that does not employ them."""
    issuer = cluster.session(next(index for index in ISSUERS if index != institution_index))
    practitioners, licence_ids = [], []
    for name in ("lee", "kim"):
        wallet = Wallet.create(name, "practitioner")
        await recording.enrol(cluster.session(institution_index), "practitioner", wallet)
        not_after_ms = await issuer.tip_ms() + 24 * HOUR_MS
        licence_id, _ = await credentials.issue(
            issuer, wallet.identity, "licence", not_after_ms, holder=wallet
        )
        practitioners.append(wallet)
        licence_ids.append(licence_id)
    return Ward(institution_index, practitioners[0], practitioners[1], (licence_ids[0], licence_ids[1]))


async def break_glass(
    cluster: LocalCluster,
    patient: bytes,
    ward: Ward,
    record_ids: tuple[bytes, ...],
    request_records: RequestRecords,
    print_line: PrintLine,
) -> tuple[int, int]:
    """Show break-glass access: denial without consent, a two-person declaration, patient notification and review.

    Returns the number of records read and the number of notifications to the patient.
    """
    clinician = cluster.session(ward.institution, ward.lee)
    print_line(
        f"  a clinician of institution {ward.institution + 1} requests emergency access without consent:"
    )
    await request_records(clinician, emergency.PURPOSE, record_ids, False)
    emergency_id, _ = await emergency.declare(
        clinician,
        patient,
        "danger-to-life",
        ward.licences[0],
        await clinician.tip_ms() + HOUR_MS,
        second=ward.kim,
        second_credential=ward.licences[1],
    )
    print_line(
        f"  two licensed clinicians break the glass ({emergency_id.hex()[:8]}…), each with their own key; the next "
        "request:"
    )
    identical_count = await request_records(clinician, emergency.PURPOSE, record_ids, True)
    reviewer_index = (ward.institution + 1) % NODES
    await emergency.review(cluster.session(reviewer_index), emergency_id, "justified")
    notices = await emergency.notices_of(cluster.clients[reviewer_index], patient)
    print_line(
        f"  the patient was notified {len(notices)} times; institution {reviewer_index + 1} has reviewed it: justified"
    )
    return identical_count, len(notices)
