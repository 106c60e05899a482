"""Facts: single-use attestations that one application creates and another consumes, without depending on each other.

Examples are an attended visit, a dispensed prescription or a completed series of measurements. The application that
observed it creates the fact, and the one that pays for it consumes it. They share only the kind's name, which
starts with the creating application:

    VISIT_KEPT: Final = FactKind("visit.kept")                in both contracts
    VISIT_KEPT.make(context, visit, not_after, MADE_ALREADY)  in the creator
    VISIT_KEPT.use_up(context, provider, visit, NOT_KEPT)     in the consumer

A fact concerns one subject (a random id, never a person) and is valid until it expires. It is keyed by its maker,
normally the transaction's sender, so it cannot be pre-empted, and the consumer names the maker it expects. A
maker's word alone proves nothing to a payer, so the creating application has both parties sign. If rules alone
determine the fact, it is made in the name of the object that holds them, such as a programme.

A contract that lets the sender choose the fact must accept only the sender's own, or one made for the sender
(`meant_for`). Otherwise any identity could consume another's facts.

Facts are ordinary state entries: a second use in the same transaction fails, and a rejected transaction consumes
nothing. At most one exists per kind, maker and subject, and an expired one can be replaced.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Contract, Refusal, Slot
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

KIND_BYTES: Final = 8

_KIND: Final = Tag("consilium/fact/1")
_MEANT_FOR: Final = Tag("consilium/fact-meant-for/1")


class Fact(codec.Wire, frozen=True):
    """The state entry of a single-use attestation. Its kind, maker and subject form the key."""

    not_after: fields.Instant


def meant_for(who: bytes, subject: bytes) -> bytes:
    """Return a 16-byte subject for a single-use attestation that only the recipient `who` can consume."""
    return bytes(_MEANT_FOR.digest(who, subject)[:ID_BYTES])


FACTS: Final = Slot(keys.FACT, (KIND_BYTES, ID_BYTES, ID_BYTES), Fact, 16)


@dataclass(frozen=True, slots=True)
class FactKind:
    """A kind of single-use attestation. `name` is the creating application's name, a dot and a word."""

    name: str
    code: bytes = field(init=False, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "code", _KIND.digest(self.name.encode())[:KIND_BYTES])

    def stands(self, state: StateReader, time_ms: int, maker: bytes, subject: bytes) -> bool:
        """Return whether the single-use attestation exists and is neither expired at `time_ms` nor consumed."""
        fact = FACTS.get(state, self.code, maker, subject)
        return fact is not None and time_ms < fact.not_after

    def make(
        self,
        context: OperationContext,
        subject: bytes,
        not_after: int,
        refusal: Refusal,
        *,
        maker: bytes | None = None,
    ) -> None:
        """Create a single-use attestation as the sender, or in the name of `maker`. Raises `refusal` if a valid one
        already exists.
        """
        maker_id = context.sender if maker is None else maker
        if self.stands(context.state, context.time_ms, maker_id, subject):
            raise refusal(subject.hex())
        FACTS.put(context.state, Fact(not_after), self.code, maker_id, subject)

    def use_up(self, context: OperationContext, maker: bytes, subject: bytes, refusal: Refusal) -> None:
        """Consume a single-use attestation, so that it cannot be used again. Raises `refusal` if it is missing or
        expired.
        """
        if not self.stands(context.state, context.time_ms, maker, subject):
            raise refusal(subject.hex())
        context.state.delete(FACTS.key(self.code, maker, subject))


CONTRACT: Final = Contract(name="facts", operations=(), slots=(FACTS,))
