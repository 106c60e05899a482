"""The hooks through which an application's stores honour a patient's rights to erasure, access and an accounting."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from consilium.client.rpc.disclosure_log import Disclosure
    from consilium.database import DatabaseTransaction


@dataclass(frozen=True, slots=True, kw_only=True)
class PrivacyHooks:
    """The functions that the node calls with a database transaction and a patient's id on the ledger.

    Attributes:
        erase: Deletes the patient's data from tables that have no patient column. It must be idempotent. Pass None if
            there is no such data, because an erasure deletes the rows with a patient column in any case.
        export: Yields what the stores hold about the patient as pairs of a section's name and an item, in a stable
            order. An item may contain structs, named tuples, dates and decimals. Bytes appear in hexadecimal. Leave
            out secrets that authorise anything.
        account: Yields the disclosures that the stores show. The patient sees those that are not in the institution's
            disclosure log as unproven. Pass None if the stores show none.
        erase_copies: Deletes the stores' copies of chart records after an erasure of records or of a category. Its
            third argument returns whether the record with an id is erased. It must be idempotent.
    """

    erase: Callable[[DatabaseTransaction, bytes], None] | None
    export: Callable[[DatabaseTransaction, bytes], Iterable[tuple[str, object]]]
    account: Callable[[DatabaseTransaction, bytes], Iterable[Disclosure]] | None
    erase_copies: Callable[[DatabaseTransaction, bytes, Callable[[bytes], bool]], None] | None = None
