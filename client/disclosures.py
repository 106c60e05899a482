"""A patient's accounting stands in `client.acts.disclosures`. Programs know it by this name, which stays."""

from __future__ import annotations

from consilium.client.acts.disclosures import (
    GENERAL as GENERAL,
    LINES_PER_CALL as LINES_PER_CALL,
    PROOF_BYTES_MAX as PROOF_BYTES_MAX,
    PROOF_FORMAT as PROOF_FORMAT,
    PROOF_VERSION as PROOF_VERSION,
    SENSITIVE as SENSITIVE,
    Accounting as Accounting,
    Entry as Entry,
    accounting_digest as accounting_digest,
    check_chain as check_chain,
    consult as consult,
    verify as verify,
)
