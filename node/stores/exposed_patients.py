"""Search one page of the state for patients with a compartment that is exposed to an institution, which means that the
institution once held its complete current secret.
"""

from __future__ import annotations

from consilium.contracts.records import exposure, records
from consilium.node.stores.state_scan import PAGE_ROWS
from consilium.storage.chain import ChainStore


def exposed_page(
    chain: ChainStore, institution: bytes, until_ms: int, after_hash: bytes
) -> tuple[list[bytes], bytes | None]:
    """Return the patients on one page of state who have a compartment whose complete current secret the institution
    once held. This blocks.

    The page begins after the key hash `after_hash`. Its last hash is returned too if more pages may follow.
    """
    rows, state, prefix = list(chain.state_rows(after_hash, PAGE_ROWS)), chain.state, records.PATIENTS.prefix
    patients = [
        key[len(prefix) :]
        for _, key, value in rows
        if key.startswith(prefix)
        and any(
            exposure.is_exposed(state, compartment_id, institution, until_ms)
            for compartment_id in records.PATIENTS.decode(value).compartments
        )
    ]
    return patients, rows[-1][0] if len(rows) == PAGE_ROWS else None
