"""The state entries of consents, which `access.consent` maintains and the rules for representatives read."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.classes import CLASSES_MAX
from consilium.contracts.kernel.conditions import PROVISIONS_MAX
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.kernel.purposes import Purpose
from consilium.ledger import codec
from consilium.ledger.state import StateReader

PURPOSES_PER_CONSENT_MAX: Final = 16
COMPARTMENTS_PER_CONSENT_MAX: Final = CLASSES_MAX
ACTORS_PER_CONSENT_MAX: Final = 8
CONSENTS_PER_GRANTEE_MAX: Final = 16
"""The limit of live consents per patient and grantee. A request evaluates all of them, so this bounds its cost."""
DEPTH_MAX: Final = 3

PERMIT: Final = "permit"
DENY: Final = "deny"
EVERYBODY: Final = bytes(ID_BYTES)
"""The index key for consents that name no specific actor. No identity can have this id."""

Effect = Literal["deny", "permit"]
Purposes = Annotated[list[Purpose], msgspec.Meta(min_length=1, max_length=PURPOSES_PER_CONSENT_MAX)]
CompartmentIds = Annotated[
    list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=COMPARTMENTS_PER_CONSENT_MAX)
]
Actors = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=ACTORS_PER_CONSENT_MAX)]
Depth = Annotated[int, msgspec.Meta(ge=0, le=DEPTH_MAX)]


class Provision(codec.Wire, frozen=True):
    """One rule of a consent. None means everyone in `actors`, any purpose in `purposes` (denials only) and all
    `compartments`.

    It applies while not_before <= block time < not_after. `conditional` means that the encrypted conditions have an
    entry at this provision's index.
    """

    depth: Annotated[Depth, fields.CLOSED]
    effect: Annotated[Effect, fields.CLOSED]
    actors: Annotated[Actors | None, fields.WHO]
    purposes: Annotated[Purposes | None, fields.PURPOSE]
    compartments: Annotated[CompartmentIds | None, fields.SCOPE]
    not_before: fields.Instant
    not_after: fields.Instant
    conditional: Annotated[bool, fields.SEALED]


Provisions = Annotated[list[Provision], msgspec.Meta(min_length=1, max_length=PROVISIONS_MAX)]


class Consent(codec.Wire, frozen=True):
    """A consent as it is stored in the ledger state. `revoked_ms` is None unless it was revoked.

    `granted_by` is the patient or a representative. `generation` is the account's generation at the time of the grant,
    which changes when the patient claims the account. `parent` is the consent from which this one was delegated, or
    None. `granted_ms` is the time of the grant, or of its confirmation after a loss of keys.
    """

    patient: fields.Patient
    provisions: Annotated[Provisions, fields.PARTS]
    obligations: Annotated[codec.Bytes32 | None, fields.SEALED]
    source: fields.Id | None
    transferable: Annotated[bool, fields.FLAG]
    granted_by: fields.Proxy
    generation: fields.Count
    parent: fields.Id | None
    granted_ms: fields.Time
    revoked_ms: fields.Time | None

    @property
    def not_after(self) -> int:
        """When the last of its provisions ends (block time, exclusive)."""
        return max(provision.not_after for provision in self.provisions)


class Grants(codec.Wire, frozen=True):
    """The ids of the live consents between one patient and one actor, oldest first."""

    consents: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=CONSENTS_PER_GRANTEE_MAX), fields.ID]


CONSENTS: Final = Slot(keys.CONSENT, (ID_BYTES,), Consent, 16 * 1024)
GRANTS: Final = Slot(keys.GRANTS, (ID_BYTES, ID_BYTES), Grants, 512)


def consents_between(state: StateReader, patient: bytes, actor: bytes) -> list[tuple[bytes, Consent]]:
    """Return the indexed consents from a patient to an actor with their ids, oldest first."""
    grants = GRANTS.get(state, patient, actor)
    if grants is None:
        return []
    consents_with_ids = [(consent_id, CONSENTS.get(state, consent_id)) for consent_id in grants.consents]
    return [(consent_id, consent) for consent_id, consent in consents_with_ids if consent is not None]
