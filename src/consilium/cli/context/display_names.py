"""Load display names for command output: staff names from their institutions, and the patient's labels for share
links.
"""

from __future__ import annotations

from collections.abc import Iterable

from consilium.appkit import hooks
from consilium.appkit.cli import naming
from consilium.client.address_book import YOU
from consilium.client.operations.charts import guests
from consilium.client.operations.identity import staff
from consilium.client.operations.network.history import accesses_of
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.runtime.display_names import KnownName


async def load_display_names(session: Session, patient: bytes, person_ids: Iterable[bytes]) -> None:
    """Load the names of people who accessed a patient's records, as far as the session's identity may see them."""
    name_registry, person_ids = naming.current(), list(person_ids)
    for foreign_names in hooks.FOREIGN_NAMES.providers():
        name_registry.know(
            KnownName(
                person_id,
                foreign_name.person or "Someone",
                foreign_name.institution,
                at=foreign_name.institution,
                network=foreign_name.network,
            )
            for person_id, foreign_name in (await foreign_names(session, patient, person_ids)).items()
        )
    if await session.state(identity.IDENTITIES, session.identity) is None:
        return  # the caller has no registered identity
    if session.identity == patient:
        for link in await guests.links(session):
            if link.own is not None:
                name_registry.know([KnownName(link.guest, link.own.label, YOU, is_own=True)])
    staff_by_id = await staff.names_of(session, person_ids, [patient])
    for person_id, staff_member in staff_by_id.items():
        employer = name_registry.called(staff_member.institution)
        name_registry.know(
            [KnownName(person_id, staff_member.name, employer or staff_member.institution.hex(), at=employer)]
        )


async def load_reader_names(session: Session) -> None:
    """Load the names of everyone who requested the session's own records."""
    access_entries = await accesses_of(session.rpc, session.identity)
    await load_display_names(
        session, session.identity, {access_entry.reader for access_entry in access_entries}
    )
