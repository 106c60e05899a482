"""Adopted documents: the published documents that the network has agreed to use, by name.

Publishing a document binds no one. Each institution that runs a validator votes for a document, or for none, under
a name such as `prescription.de`. A document is in force once a quorum votes for it, until a quorum votes otherwise.
Clients fetch it from any node and verify its digest.

Each institution's votes are stored separately, and only a quorum adds an adopted name, so no institution can fill a
shared list.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Contract, EventKind, OperationSpec, Quota, Slot
from consilium.contracts.network import ballot, documents
from consilium.contracts.network.documents import Name
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.ledger.weight import Weight

WANTED_MAX: Final = 64
"""The maximum number of document names for which one institution can have an adoption vote at a time."""
ADOPTED_MAX: Final = 256

Wish = Annotated[codec.Bytes32, fields.DOCUMENT]


class Adopt(codec.Wire, frozen=True):
    """`documents.adopt`: an institution that runs a validator votes for a document under a name, or for none with
    None.
    """

    name: Name
    document: Wish | None


class Counted(codec.Wire, frozen=True):
    """The result and event data of `documents.adopt`: the number of matching validator votes and the number needed."""

    name: Name
    document: Wish | None
    wanting: Annotated[codec.Uint, fields.BALLOT]
    needed: Annotated[codec.Uint, fields.BALLOT]


class Wanted(codec.Wire, frozen=True):
    """One institution's document adoption votes, sorted by name."""

    wishes: Annotated[list[Adopt], msgspec.Meta(max_length=WANTED_MAX), fields.BALLOT]


class Adopted(codec.Wire, frozen=True):
    """A document that is in force under a name."""

    name: Name
    document: Wish
    since_ms: fields.Time


class AllAdopted(codec.Wire, frozen=True):
    """All documents in force, sorted by name."""

    adopted: Annotated[list[Adopted], msgspec.Meta(max_length=ADOPTED_MAX), fields.PUBLISHED]


WANTED: Final = Slot(keys.WANTED, (ID_BYTES,), Wanted, 8 * 1024)
ADOPTED: Final = Slot(keys.ADOPTED, (), AllAdopted, 32 * 1024)
WISHED: Final = EventKind("documents.wanted", Counted)
CHANGED: Final = EventKind("documents.adopted", Counted)


# --- queries ----------------------------------------------------------------------------------------------------------


def in_force(state: StateReader) -> list[Adopted]:
    """Return the adopted documents, sorted by name. Their publishers may have withdrawn some since."""
    adopted_index = ADOPTED.get(state)
    return [] if adopted_index is None else adopted_index.adopted


def wanted_by(state: StateReader, institution: bytes) -> list[Adopt]:
    """Return an institution's document adoption votes, whether or not they reached a quorum."""
    stored_votes = WANTED.get(state, institution)
    return [] if stored_votes is None else stored_votes.wishes


# --- the handler ----------------------------------------------------------------------------------------------------


def _adopt(body: Adopt, context: OperationContext) -> Counted:
    state = context.state
    validators = _validators(context)
    if all(validator.institution != context.sender for validator in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    if body.document is not None:
        documents.served(state, body.document)
    other_votes = [vote for vote in wanted_by(state, context.sender) if vote.name != body.name]
    if len(other_votes) >= WANTED_MAX:
        raise Refused(
            "documents.too_many",
            f"the institution already votes on {WANTED_MAX} names; vote for no document under one of them "
            "first",
        )
    _store_votes([*other_votes, body], context)
    vote_count = sum(
        1 for validator in validators.validators if body in wanted_by(state, validator.institution)
    )
    tally = Counted(body.name, body.document, vote_count, validators.quorum)
    WISHED.emit(context, [context.sender], tally)
    adopted_by_name = {adoption.name: adoption for adoption in in_force(state)}
    adopted_document = adopted_by_name.get(body.name)
    has_quorum = vote_count >= validators.quorum
    if has_quorum and body.document != (None if adopted_document is None else adopted_document.document):
        _put_in_force(body, adopted_by_name, context)
        CHANGED.emit(context, [context.sender], tally)
    if body.document is None and (has_quorum or adopted_document is None):
        _store_votes(other_votes, context)  # no adopted document remains to vote against
    return tally


def _store_votes(votes: list[Adopt], context: OperationContext) -> None:
    WANTED.put(context.state, Wanted(sorted(votes, key=lambda vote: vote.name)), context.sender)


def _put_in_force(body: Adopt, adopted_by_name: dict[str, Adopted], context: OperationContext) -> None:
    adoptions = [adoption for name, adoption in adopted_by_name.items() if name != body.name]
    if body.document is not None:
        if len(adoptions) >= ADOPTED_MAX:
            raise Refused("documents.too_many", f"the network has already adopted {ADOPTED_MAX} documents")
        adoptions.append(Adopted(body.name, body.document, context.time_ms))
    ADOPTED.put(context.state, AllAdopted(sorted(adoptions, key=lambda adoption: adoption.name)))


def _validators(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    identity.require(context.state, context.sender)
    decided_set = ballot.VALIDATORS.get(context.state)
    return context.validators if decided_set is None else ValidatorSet(decided_set.validators)


CONTRACT: Final[Contract] = replace(
    documents.CONTRACT,
    operations=(
        *documents.CONTRACT.operations,
        OperationSpec(
            "documents.adopt",
            Adopt,
            _adopt,
            Counted,
            weight=Weight(fixed=1_500, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    slots=(*documents.CONTRACT.slots, WANTED, ADOPTED),
    events=(*documents.CONTRACT.events, WISHED, CHANGED),
)
"""The documents contract as of protocol version 3, which adds adoption."""
