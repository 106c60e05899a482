"""The privacy hooks of a site's logs.

They reach only invitations, because a site does not record which patient has a participant's pseudonym.
"""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.trials.database.schema import INVITATIONS, RECIPIENTS
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the invitations that the patient was sent."""
    for row in transaction.rows_of(RECIPIENTS, patient):
        query = INVITATIONS.select().where(INVITATIONS.c.log == row.log, INVITATIONS.c.number == row.number)
        invitation, call, _ = transaction.unpack(
            transaction.execute(query).one().value, tuple[bytes, bytes, bytes]
        )
        yield "invitations", {"invitation": invitation, "call": call}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
