"""The hooks through which the FHIR endpoint and the access log reach other networks (`appkit.hooks`)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from consilium.appkit import ForeignName, hooks, lazy_module
from consilium.applications.federation.contract import links
from consilium.client import CertifiedState, Session, in_parts
from consilium.contracts.api import foreign
from consilium.ledger.api import StateReader

if TYPE_CHECKING:
    from consilium.applications.federation import client
    from consilium.applications.federation.workflows import readers
else:
    client = lazy_module("consilium.applications.federation.client")
    readers = lazy_module("consilium.applications.federation.workflows.readers")


@hooks.FOREIGN_READERS.implement
def foreign_readers(institution: Session) -> readers.Readers:
    """Return the sessions of an institution's practitioners in other networks."""
    return readers.Readers(institution)


@hooks.FOREIGN_NAMES.implement
async def foreign_names(
    session: Session, patient: bytes, parties: Sequence[bytes]
) -> dict[bytes, ForeignName]:
    """Return the names of those `parties` that belong to another network, by id."""

    async def name_of(party_id: bytes) -> ForeignName | None:
        institution = await CertifiedState(session.rpc).judge(partial(_foreign_institution, party_id))
        if institution is None:
            return None
        reader_name = await client.reader_name(session, party_id) if session.identity == patient else ""
        return ForeignName(
            reader_name, institution.name, f"{institution.called[:59]} ({institution.country})"
        )

    names = await in_parts(list(parties), name_of)
    return {party: name for party, name in zip(parties, names, strict=True) if name is not None}


def _foreign_institution(party_id: bytes, state: StateReader) -> links.ForeignInstitution | None:
    lineage = foreign.lineage(state, party_id)
    return links.INSTITUTIONS.get(state, lineage[-2]) if len(lineage) > 1 else None
