"""Read the institution's own letters, and find out whom they name."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from consilium.client.content_ids import listing_id
from consilium.client.documents.listings import parse_object
from consilium.client.session import Session
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.people import identity
from consilium.database import Database
from consilium.formats.fhir.display import mapping
from consilium.formats.fhir.values import text
from consilium.ingest.matching.reconciliation import OwnRecord, read_own_record

PEOPLE_MAX: Final = 16
"""How many of a letter's addressees or authors count."""
_LEDGER_ID: Final = re.compile(r"(?:Practitioner/|Organization/)?([0-9a-f]{32})")


async def read_letter(session: Session, record_id: bytes) -> OwnRecord | None:
    """Decrypt one of the institution's resources, or its listing if it is too large.

    Raises Refused `rpc.*` or `vault.*`.
    """
    if (record := await read_own_record(session, record_id)) is None:
        record = await read_own_record(session, listing_id(record_id))
        record = record and record._replace(resource=mapping(parse_object(record.raw).get("listing")))
    return record if record and record.resource else None


class Doctors:
    """Resolves the references in letters, by their ledger ids or by the numbers in the setting `intake.doctors`."""

    def __init__(self, session: Session, database: Database) -> None:
        self._session = session
        entries = (
            entry.rpartition("=") for entry in (database.config.intake.doctors if database.config else ())
        )
        self._ids_by_number = {number: bytes.fromhex(ledger_id) for number, _, ledger_id in entries}

    async def members_of(self, links: Iterable[Mapping[str, Any]]) -> dict[bytes, bytes]:
        """Map the practitioners and institutions that some references name to their institutions."""
        named_ids = list(dict.fromkeys(filter(None, map(self.ledger_id, links))))[:PEOPLE_MAX]
        identities = await self._session.states(identity.IDENTITIES, named_ids) if named_ids else []
        return {
            named_id: named_id if party.kind == identity.INSTITUTION else party.sponsor or named_id
            for named_id, party in zip(named_ids, identities, strict=True)
            if party is not None and party.kind in (identity.INSTITUTION, identity.PRACTITIONER)
        }

    def unknown_among(
        self, links: Sequence[Mapping[str, Any]], members: Mapping[bytes, bytes]
    ) -> list[Mapping[str, Any]]:
        """Return the references for which `members_of` has found nobody."""
        return [link for link in links if self.ledger_id(link) not in members]

    def ledger_id(self, link: Mapping[str, Any]) -> bytes | None:
        """Return the id that a reference stands for, without asking the ledger."""
        identifier, reference = mapping(link.get("identifier")), text(link.get("reference"))
        system, number = text(identifier.get("system")), text(identifier.get("value"))
        for name in (f"{system}|{number}", number, reference):
            if name in self._ids_by_number:
                return self._ids_by_number[name]
        names = (reference, number if system in ("", IDENTITY_SYSTEM) else "")
        return next(
            (bytes.fromhex(match[1]) for name in names if (match := _LEDGER_ID.fullmatch(name))), None
        )
