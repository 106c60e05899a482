"""Find out whether the patient has withheld a letter, which the ledger's own decision does not show.

The conditions of her denials are encrypted for her and for her custodians. Any other sender cannot tell.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.obligations import facts_of, open_conditions
from consilium.client.operations.consent.withholding_conditions import is_withholding
from consilium.client.operations.network.history import RecordLine
from consilium.client.session import Session
from consilium.contracts.access import consent
from consilium.contracts.access.consent import DENY, EVERYBODY, Consent
from consilium.contracts.kernel.conditions import Condition, meets
from consilium.database.addressed_letters import AddressedLetter
from consilium.gateway.workflows.letters.own_letters import read_letter
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.transient_errors import is_outage


class Withholdings(NamedTuple):
    """The conditions of the withheld records. `unread_ms` is the time of the latest denial that they omit, or 0."""

    conditions: Sequence[Condition]
    unread_ms: int


async def withholdings_of(reader: Session, letter: AddressedLetter) -> Withholdings:
    """Read the conditional denials that apply to a letter's addressee, with the sender's or the patient's key.

    Raises Refused `rpc.*`.
    """
    now_ms = reader.clock_ms

    def read(state: StateReader) -> dict[bytes, Consent]:
        return {
            consent_id: entry
            for actor in (EVERYBODY, letter.member, letter.addressee)
            for consent_id, entry in consent.consents_between(state, letter.patient, actor)
            if any(provision.conditional and provision.effect == DENY for provision in entry.provisions)
            if entry.not_after > now_ms and consent.stands(state, entry)
        }

    conditions, unread_ms = list[Condition](), 0
    for consent_id, entry in (await CertifiedState(reader.rpc).judge(read)).items():
        if own_conditions := await _open(reader, consent_id, entry):
            conditions += own_conditions
        else:
            unread_ms = max(unread_ms, entry.granted_ms)
    return Withholdings(conditions, unread_ms)


async def is_withheld(institution: Session, withholdings: Withholdings, lines: Iterable[RecordLine]) -> bool:
    """Return whether the patient has withheld any of these own records. Raises Refused `rpc.*`."""
    for line in lines if withholdings.conditions else ():
        if line.visible and (record := await read_letter(institution, line.record)) is not None:
            facts = facts_of(institution.identity, record.header)
            if any(meets(condition, facts) for condition in withholdings.conditions):
                return True
    return False


async def _open(reader: Session, consent_id: bytes, entry: Consent) -> Sequence[Condition]:
    """Return the conditions of a withholding, or nothing if the reader cannot decrypt them or it has another form."""
    if entry.obligations is None or not is_withholding(entry):
        return ()
    try:
        sealed = await reader.rpc.get_envelope(entry.obligations)
        key = reader.wallet.encryption
        return open_conditions(sealed, entry.obligations, reader.chain_id, [consent_id], key).conditions
    except Refused as refusal:
        if is_outage(refusal):
            raise
        return ()
