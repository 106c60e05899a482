"""The index of a practitioner's licences, from which access decisions learn that the last licence has ended.

Only protocol version 5 writes the index, so the decisions of earlier versions replay unchanged. A practitioner who
never had a licence, such as a receptionist, has no entry and is not restricted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.people import credentials, identity
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

LICENCES_MAX: Final = 16
"""The maximum number of indexed licences per practitioner. A full index keeps those that expire last."""


class IndexedLicence(codec.Wire, frozen=True):
    """An unrevoked licence and its expiry."""

    credential: fields.Id
    not_after: fields.Instant


class Licences(codec.Wire, frozen=True):
    """A practitioner's unrevoked licences, latest expiry first. The list is empty if all were revoked."""

    unrevoked: Annotated[
        list[IndexedLicence],
        msgspec.Meta(max_length=LICENCES_MAX),
        fields.Why("every node must reach the same decision about a practitioner whose licence has ended"),
    ]


LICENCES: Final = Slot(keys.LICENCES, (ID_BYTES,), Licences, 512)


def has_lapsed(state: StateReader, practitioner: bytes, time_ms: int) -> bool:
    """Return whether a practitioner had a licence, and every licence is now revoked or expired."""
    licence_index = LICENCES.get(state, practitioner)
    return licence_index is not None and all(
        licence.not_after <= time_ms for licence in licence_index.unrevoked
    )


def _update_index(credential_id: bytes, context: OperationContext) -> None:
    """Update the index after a credential was issued or revoked."""
    state = context.state
    credential = credentials.CREDENTIALS.get(state, credential_id)
    if credential is None or credential.kind != credentials.LICENCE:
        return
    subject = identity.IDENTITIES.get(state, credential.subject)
    if subject is None or subject.kind != identity.PRACTITIONER:
        return
    licence_index = LICENCES.get(state, credential.subject) or Licences([])
    unrevoked_licences = [
        licence for licence in licence_index.unrevoked if licence.credential != credential_id
    ]
    if credential.revoked_ms is None:
        unrevoked_licences.append(IndexedLicence(credential_id, credential.not_after))
    unrevoked_licences.sort(key=lambda licence: -licence.not_after)
    LICENCES.put(state, Licences(unrevoked_licences[:LICENCES_MAX]), credential.subject)


def _issue(body: credentials.IssueCredential, context: OperationContext) -> None:
    credentials.issue(body, context)
    _update_index(body.credential, context)


def _revoke(body: credentials.RevokeCredential, context: OperationContext) -> None:
    credentials.revoke(body, context)
    _update_index(body.credential, context)


_HANDLERS: Final[Mapping[str, Callable[[Any, OperationContext], None]]] = {
    "credential.issue": _issue,
    "credential.revoke": _revoke,
}
CREDENTIALS: Final = replace(
    credentials.CONTRACT,
    operations=tuple(
        replace(operation, handler=_HANDLERS[operation.name]) for operation in credentials.CONTRACT.operations
    ),
    slots=(*credentials.CONTRACT.slots, LICENCES),
)
