"""Tell a member what it needs to know about an account whose id it has, and nothing about the patient's care.

For example, Ada's insurer must learn that she has erased her data. The ledger's entry also names the hospitals that
held her records, so the insurer gets a copy from which every other institution is removed. The functions are pure.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from consilium.client.linking.blocks import Extent
from consilium.contracts.access import personal_denials
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import identity, vital_status
from consilium.contracts.records.tombstones import ERASED_PATIENTS, Tombstone, Tombstones
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

ALWAYS_REDACTED: Final = (keys.ERASED_PATIENT, keys.ERASURE, keys.DEATH)
"""The prefixes of the entries that a remote member reads only in their redacted form."""
NOBODY: Final = bytes(ID_BYTES)
"""The id that replaces another party's."""


def redacted_entry(state: StateReader, member: bytes, key: bytes) -> bytes | None:
    """Return the redacted value of an identity, a death or an erasure. Raises Refused `portal.unauthorised`."""
    prefix, entry_id = key[:1], key[1:]
    redact = _REDACTIONS.get(prefix)
    if redact is None or len(entry_id) != ID_BYTES:
        raise Refused("portal.unauthorised", "this kind of entry has no redacted form")
    entry = redact(state, member, entry_id)
    return None if entry is None else codec.encode(entry)


def block_of(state: StateReader, reader: bytes, patient: bytes, purpose: str, time_ms: int) -> Extent:
    """Return how far a patient has blocked a person by name."""
    denied_ids = personal_denials.denied_compartments(
        state, reader, patient, purpose, time_ms, even_without_chart=True
    )
    if any(denied == personal_denials.NO_CHART or is_general(state, denied) for denied in denied_ids):
        return Extent.ALL
    return Extent.SENSITIVE if denied_ids else Extent.NONE


def _identity(state: StateReader, member: bytes, account: bytes) -> codec.Wire | None:
    entry = identity.IDENTITIES.get(state, account)
    if entry is None or entry.sponsor in (None, member):
        return entry
    return replace(entry, sponsor=NOBODY, keys=[bytes(len(entry.keys[0]))], since_ms=0)


def _death(state: StateReader, member: bytes, patient: bytes) -> codec.Wire | None:
    status = vital_status.status_of(state, patient)
    attesters = [attester if attester == member else NOBODY for attester in status.attesters]
    return vital_status.VitalStatus(attesters, status.effective_ms, None, False) if attesters else None


def _tombstones(state: StateReader, member: bytes, patient: bytes) -> codec.Wire | None:
    """Return the tombstone that decides for the member. The erasure's id would open its whole entry, so only one of its
    holders gets that id. Any other member gets the patient's id, which `_erasure` accepts in its place.
    """
    if (tombstone := _deciding_tombstone(state, member, patient)) is None:
        return None
    erasure = ERASURES.get(state, tombstone.erasure)
    erasure_id = tombstone.erasure if erasure is not None and member in erasure.holders else patient
    spared = [member] if member in tombstone.spared else []
    return Tombstones([Tombstone(erasure_id, 0, tombstone.until_ms, spared)])


def _erasure(state: StateReader, member: bytes, erasure_id: bytes) -> codec.Wire | None:
    tombstone = _deciding_tombstone(state, member, erasure_id)
    erasure = ERASURES.get(state, erasure_id if tombstone is None else tombstone.erasure)
    if erasure is None or (tombstone is None and member not in erasure.holders):
        return None
    kept = [kept_data for kept_data in erasure.kept if kept_data.holder == member]
    return replace(
        erasure,
        requested_by=NOBODY,
        basis="consent-withdrawn",
        outcome="partly" if kept else "carried-out",
        kept=kept,
        holders=[holder for holder in erasure.holders if holder == member],
        attested=[holder for holder in erasure.attested if holder == member],
    )


def _deciding_tombstone(state: StateReader, member: bytes, patient: bytes) -> Tombstone | None:
    """Return a patient's last tombstone that does not spare the member, or else her last one."""
    if (tombstones := ERASED_PATIENTS.get(state, patient)) is None:
        return None
    binding_tombstones = [tombstone for tombstone in tombstones.stones if member not in tombstone.spared]
    return (binding_tombstones or tombstones.stones)[-1]


_REDACTIONS: Final = {
    keys.IDENTITY: _identity,
    keys.DEATH: _death,
    keys.ERASED_PATIENT: _tombstones,
    keys.ERASURE: _erasure,
}
