"""Decide who still gets a Merkle proof of a state entry, although it lists other entries' hashes (`signed_entries`).

The functions are pure, so that `CertifiedState.judge` can run them.
"""

from __future__ import annotations

from consilium.client.rpc.client import UNUSED_KEY
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.switches import has_sharing_rules
from consilium.contracts.people import identity
from consilium.contracts.writing.reasons import last_treatment
from consilium.ledger.state import StateReader
from consilium.node.portal import access


def needs_signatures(key: bytes, since: int | None, time_ms: int, state: StateReader) -> bool:
    """Return whether signatures must replace the proof. Before protocol version 10, some validators may not sign.

    A partner network's contract follows ours with Merkle proofs of our protocol version. That key is fixed, so nobody
    can aim its proof at a patient.
    """
    is_for_partner = key == keys.RULES and since is not None
    return not is_for_partner and has_sharing_rules(state, time_ms)


def may_fall_back(credentials: access.Credentials, key: bytes, is_outage: bool, state: StateReader) -> bool:
    """Return whether a caller gets the Merkle proof if the validators do not sign.

    The host's clinicians must always be able to work, and its patients must be able to restrict access in an outage.
    Anyone else then gets only the network's own entries, because a member can write any other entry where it likes.
    """
    visitor = access.visitor_of(credentials, state)
    if visitor is not None and visitor.is_own_staff:
        return True
    if not is_outage:
        return False
    if _is_networks_entry(state, key):
        return True
    caller, host = access.caller_of(credentials, state), credentials.host
    if visitor is not None or caller is None or host is None:
        return False
    return any(
        identity.require(state, account).sponsor == host or last_treatment(state, account, host) is not None
        for account in (caller, *access.patients_of_key(state, key))
    )


def _is_networks_entry(state: StateReader, key: bytes) -> bool:
    """Return whether a key is that of a setting or of a member's identity, or the one that only proves a header."""
    if len(key) == 1:
        return key == UNUSED_KEY or state.get(key) is not None
    raw = state.get(key) if key.startswith(keys.IDENTITY) else None
    return raw is not None and identity.IDENTITIES.decode(raw).kind == identity.INSTITUTION
