"""Record a FHIR Consent file as a patient's choice about sharing, for `consilium consent import`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer
from consilium.cli.context.exchange_store import audit, exchange_database
from consilium.client.operations.consent import sharing
from consilium.client.session import Session
from consilium.client.wallet.managed import ManagedWallet
from consilium.contracts.people.choices import AGREED
from consilium.contracts.people.protection import PROTECTIONS
from consilium.ingest.consent.choices import stated_choice
from consilium.ledger.errors import Refused


async def imported_choice(
    session: Session, node: Node, resource: Mapping[str, Any], patient: bytes, source: str, *, is_check: bool
) -> Answer | None:
    """Record a Consent's choice, or return None if the Consent must be granted as it is.

    The institution records the choice for a wallet that it manages. A patient with her own key signs it herself.
    """
    from consilium.ingest.denials import NOT_APPLIED, Denials

    choice = stated_choice(resource, session.clock_ms)
    if choice is None or patient != session.identity or await sharing.rule(session) is None:
        return None
    is_managed = (
        isinstance(session.wallet, ManagedWallet) or await session.state(PROTECTIONS, patient) is not None
    )
    sentence = f"The patient has {choice.decision} to share her records with the providers who treat her."
    if is_managed and not is_check:
        with exchange_database(node) as database:
            await Denials(session, database).apply(patient, resource, source)
            await audit(database, f"imported choice about sharing: {choice.decision}", "", [patient])
    elif not is_check:
        current = await sharing.choice_of(session, patient)
        if current is not None and current.decision != choice.decision == AGREED and choice.chosen_ms is None:
            raise Refused(NOT_APPLIED, "an agreement without a date cannot lift a refusal")
        if current is None or (current.decision, current.method) != (choice.decision, "key"):
            await sharing.choose(session, patient, choice.decision, chosen_ms=choice.chosen_ms)
    json_output = {"patient": patient.hex(), "decision": choice.decision, "says": [sentence], "notes": []}
    return Answer(json_output, sentence)
