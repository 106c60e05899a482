"""The receipts by which the orderer of a critical result relieves the institution that wrote it.

The orderer sends one when its inbox has the result, and another when a person has acknowledged it. The first alone is
not enough, because the patient may revoke her consent before anybody has looked.
"""

from __future__ import annotations

from typing import Final

from consilium.database import DatabaseTransaction, member_notices
from consilium.database.inbox import Item, Part
from consilium.database.member_notices import Notice

STORED: Final = "result-receipt"
ACKNOWLEDGED: Final = "result-acknowledged"


def send(
    transaction: DatabaseTransaction, kind: str, writer: bytes, patient: bytes, part: Part, now_ms: int
) -> None:
    """Queue a receipt for the writer of a part, if the part is critical or could be."""
    if part.needs_person:
        member_notices.send(transaction, Notice(writer, kind, patient, part.record), now_ms)


def take(transaction: DatabaseTransaction, kind: str, item: Item) -> bool:
    """Return whether the orderer has sent this receipt for all of the writer's item, and delete the receipts."""
    receipts = [Notice(item.orderer, kind, item.patient, part.record) for part in item.parts]
    return bool(item.orderer) and all(member_notices.finish(transaction, receipt) for receipt in receipts)
