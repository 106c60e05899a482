"""Predict which of a patient's compartments a reader may read, by running the decision table on certified state.

A prediction grants nothing and is not logged. It keeps a reader from requesting records that the ledger would
refuse, and it does not depend on which records exist.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from consilium.client.certified_state import judge_in_rounds
from consilium.client.events import wait_until_visible
from consilium.client.operations.consent.withholding_conditions import is_withholding
from consilium.client.operations.network.history import RecordLine
from consilium.client.session import Session
from consilium.contracts.access.consent import PERMIT
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import blocked_compartments, denied_compartments
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

CERTIFIED_WAIT_S: Final = 3.0
"""How long a prediction waits for the state to include the newest block."""


@dataclass(frozen=True, slots=True)
class Scope:
    """A patient's compartments and those that a reader may read. All are empty for an unknown patient.

    `conditional` lists the permitted compartments in which a consent's conditions may exclude single records.
    `denied` lists the compartments in which the reader may not even read their institution's own records.
    `has_general_consent` is like `has_all_general`, but ignores the single records that the patient has withheld.
    `blocked` lists the compartments that the patient has denied to the reader by name. It equals `denied` unless the
    reader is an institution, which can always read its own records. `grantors` granted the consents that apply.
    `selective` lists the permitted sensitive compartments in which only selected records are permitted, such as one
    released letter.
    """

    general: tuple[bytes, ...] = ()
    sensitive: tuple[bytes, ...] = ()
    permitted: frozenset[bytes] = frozenset()
    conditional: frozenset[bytes] = frozenset()
    denied: frozenset[bytes] = frozenset()
    has_general_consent: bool = False
    blocked: frozenset[bytes] = frozenset()
    grantors: frozenset[bytes] = field(default=frozenset(), compare=False)
    selective: frozenset[bytes] = field(default=frozenset(), compare=False)

    @property
    def has_all_general(self) -> bool:
        """Whether the reader may read every general record, whoever wrote it."""
        return bool(self.general) and (self.permitted - self.conditional - self.denied).issuperset(
            self.general
        )

    @property
    def has_all_sensitive(self) -> bool:
        """Whether the reader may read every sensitive record, from any author."""
        return bool(self.general) and (self.permitted - self.conditional - self.denied).issuperset(
            self.sensitive
        )

    def without_selective(self) -> Scope:
        """Return the scope without the permits for selected records, which say nothing about any other record.

        Returns:
            A scope whose `permitted` has none of the `selective` compartments.
        """
        return replace(self, permitted=self.permitted - self.selective)

    def permits(self, line: RecordLine) -> bool:
        """Return whether the reader may read all compartments of a record.

        Args:
            line: The record, from `history.records_of`.

        Returns:
            True if each of its compartments is permitted.
        """
        return self.permitted.issuperset((line.compartment, *line.also))

    def denies(self, line: RecordLine) -> bool:
        """Return whether the patient has denied one of a record's compartments to the reader by name.

        Args:
            line: The record, from `history.records_of`.

        Returns:
            True if one of its compartments is denied.
        """
        return not self.denied.isdisjoint((line.compartment, *line.also))


async def scope_of(session: Session, purpose: str, patient: bytes, *, wait: bool = True) -> Scope:
    """Predict a reader's scope. With `wait`, it includes a consent that was granted or revoked a moment ago.

    Args:
        session: The reader's session.
        purpose: The purpose of use code.
        patient: The patient's id.
        wait: Whether to wait until the state includes the newest block.

    Returns:
        The patient's compartments, and those that the reader may read.
    """

    async def wait_for_newest_state() -> None:
        if wait:
            with suppress(Refused):  # Without a quorum, the older state is the best that there is.
                await wait_until_visible(session.rpc, timeout_s=CERTIFIED_WAIT_S)

    _, tip_ms = await asyncio.gather(wait_for_newest_state(), session.tip_ms())
    time_ms = max(session.clock_ms, tip_ms)
    return await judge_in_rounds(
        session.rpc.states, partial(_scope, session.identity, purpose, patient, time_ms)
    )


def _scope(reader: bytes, purpose: str, patient: bytes, time_ms: int, state: StateReader) -> Scope:
    account = records.PATIENTS.get(state, patient)
    if account is None:
        return Scope()
    is_general_by_compartment = {
        compartment: (entry := records.COMPARTMENTS.get(state, compartment)) is not None and entry.general
        for compartment in account.compartments
    }
    facts = gather(state, reader, patient, time_ms)
    blocked_ids = blocked_compartments(state, reader, patient, purpose, time_ms)
    rulings = {
        compartment: decide(Question(facts, compartment, is_general, purpose, time_ms))
        for compartment, is_general in is_general_by_compartment.items()
    }
    general_ids = tuple(
        compartment for compartment, is_general in is_general_by_compartment.items() if is_general
    )
    withholding_digests = {consent.obligations for _, consent in facts.consents if is_withholding(consent)}
    has_general_consent = bool(general_ids) and all(
        rulings[compartment].allow
        and compartment not in blocked_ids
        and withholding_digests.issuperset(rulings[compartment].obligations)
        for compartment in general_ids
    )
    whole_consents = tuple(
        (consent_id, consent)
        for consent_id, consent in facts.consents
        if not all(provision.conditional for provision in consent.provisions if provision.effect == PERMIT)
    )
    whole_facts = replace(facts, consents=whole_consents)
    return Scope(
        selective=frozenset(
            compartment
            for compartment, ruling in rulings.items()
            if ruling.allow and ruling.obligations and compartment not in general_ids
            if not decide(Question(whole_facts, compartment, False, purpose, time_ms)).allow
        ),
        grantors=frozenset(consent.granted_by for _, consent in facts.consents),
        general=general_ids,
        sensitive=tuple(
            compartment for compartment, is_general in is_general_by_compartment.items() if not is_general
        ),
        permitted=frozenset(compartment for compartment, ruling in rulings.items() if ruling.allow),
        conditional=frozenset(
            compartment for compartment, ruling in rulings.items() if ruling.allow and ruling.obligations
        ),
        denied=denied_compartments(state, reader, patient, purpose, time_ms) if blocked_ids else frozenset(),
        has_general_consent=has_general_consent,
        blocked=blocked_ids,
    )
