"""Search one page of the state for patients whose compartments are exposed to an institution."""

from __future__ import annotations

from consilium.contracts.records import exposure, records
from consilium.node.stores.state_scan import PAGE_ROWS
from consilium.storage.chain import ChainStore


def exposed_page(
    chain: ChainStore, institution: bytes, until_ms: int, after: bytes
) -> tuple[list[bytes], bytes | None]:
    """Return the exposed patients in the page after a key hash, and the last hash if more may follow. This blocks."""
    rows, state, prefix = list(chain.state_rows(after, PAGE_ROWS)), chain.state, records.PATIENTS.prefix
    patients = [
        key[len(prefix) :]
        for _, key, value in rows
        if key.startswith(prefix)
        and any(
            exposure.is_exposed(state, compartment, institution, until_ms)
            for compartment in records.PATIENTS.decode(value).compartments
        )
    ]
    return patients, rows[-1][0] if len(rows) == PAGE_ROWS else None
