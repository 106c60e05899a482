"""The types of what reaches the chain, each with the reason why it must be there: no name, no medicine, no free text.

What reaches the chain is the body of an operation, its result, what it leaves in state, and the data of its events.
The type of each of their fields carries a reason: what it reveals, and why nothing less will do. A field without one
fails a test; `docs/reference/contracts.md` has the table, written by `scripts/docs`.
"""

from __future__ import annotations

import typing
from typing import Annotated, Any, Final

from consilium.ledger import codec


class Why(str):
    """Why a field stands on the chain, for `Annotated`."""

    __slots__ = ()


ALLOW: Final = Why("the verdict itself: nodes and custodians act on it")
ALSO: Final = Why("random ids of compartments: a record of several classes takes a permit for each")
ANCHOR: Final = Why("a tagged hash over ciphertext and its context, never over plaintext")
APPLICATION: Final = Why(
    "through which program: the patient may ask, and applications act under their own ids"
)
AUTOMATED: Final = Why("whether a machine asked by itself: the patient may ask")
BALLOT: Final = Why("institutions decide in the open, and answer for it")
BASIS: Final = Why("one word of a short list: a refusal must say its reason, an allow or an order its ground")
BUNDLE: Final = Why("a bundle is visible whole or not at all; how many records it has shows in any case")
CHAINED: Final = Why("a tagged hash: a missing entry must be seen")
CLASS: Final = Why("a blinded hash: only the patient's class map opens it")
CLOSED: Final = Why("one word of a short list: rules follow from it")
COUNT: Final = Why("a count that makes a signature serve once, or that rules are held against")
CREDENTIAL: Final = Why("the id of an auditor's credential: random, and checked by every node")
CUSTODIAN: Final = Why("which institution answers for the release")
CUSTODIANS: Final = Why("who must obey decisions about the compartment, and can be asked to")
DOCUMENT: Final = Why("a tagged hash over a document that is public: by it everybody finds and checks it")
ENCRYPTION: Final = Why("others seal to it; random-looking")
ENVELOPE: Final = Why("a tagged hash of encrypted bytes: under it vaults keep and find them")
EPHEMERAL: Final = Why("made for one request: what is released is sealed to it alone")
EPOCH: Final = Why("which key a record is sealed to: an ended one is refused")
ERASED_ENVELOPE: Final = Why(
    "tagged hashes of encrypted bytes that are gone: vaults refuse them for ever by these names"
)
FAULT: Final = Why(
    "two contradicting signatures prove a validator's fault to anybody; they say nothing of patients"
)
FLAG: Final = Why("a patient's choice that every node must honour")
GENERAL: Final = Why(
    "whether it is the general class, where other rules hold; of the sensitive ones none shows which it is"
)
GROWTH: Final = Why("how much state somebody added of late: every node refuses what is too much alike")
HEIGHT: Final = Why("a place in the chain")
HOLDERS: Final = Why("who must destroy, and attest it: whoever relies on it must be able to see who has not")
ID: Final = Why("a random id: says nothing, and is needed to name the thing again")
JUDGED: Final = Why("what every node found: abuse must be visible")
KEPT: Final = Why("what a law keeps: the patient has a right to know by whom, why, until when")
KIND: Final = Why("institution, patient, practitioner or application: rights follow from it")
LAST_EPOCH: Final = Why("how far it reaches: records of later epochs stay")
LETTER: Final = Why("a tagged hash of a sealed text: nodes keep the text for whom the thing names")
LINE: Final = Why("a place in the patient's accounting: a missing line must be seen")
LIST: Final = Why("ids in the order of time: a decision must not search")
NAMED: Final = Why("random ids: what is decided or erased, and nothing else")
OPENED: Final = Why("an opening without its time could not be reviewed")
OPENERS: Final = Why("who opens together: the log is held against them")
OUTCOME: Final = Why("one word of a short list: what came of it")
PARTS: Final = Why("has parts, each with a reason of its own")
PATIENT: Final = Why("a pseudonym: whose right it is, without saying who")
PERIOD: Final = Why("a period begins and ends by block time, on every node alike")
PROOF: Final = Why("shows that the key's holder wants it to speak here")
PROXY: Final = Why(
    "who may speak for a pseudonym: every node must check it; staff, institutions, or another pseudonym"
)
PUBLISHED: Final = Why("an institution publishes it on purpose, for everybody; it never speaks of a patient")
PURPOSE: Final = Why(
    "a code of HL7's PurposeOfUse: consent is given for purposes, and a log without them proves nothing"
)
QUARTER_DAY: Final = Why("a quarter day, the same for everybody: no birth date shows")
READER: Final = Why("who is answerable for the reading; institutions and staff act under their own ids")
REASON: Final = Why("one of three words that name no illness: the review needs it")
RECORD_COUNT: Final = Why("how many records: the ids stand in the decision only")
RELEASED: Final = Why("when it was released: an accounting without the time is none")
REQUEST: Final = Why("which decision was obeyed: public already")
REVIEW: Final = Why("what the review said: abuse must be visible")
ROLES: Final = Why("what an institution may do: anybody must be able to check it")
RULE: Final = Why("what the network decided for itself: anybody must be able to check it")
RUNS: Final = Why("which institution answers for the validator, and votes with its weight")
SCOPE: Final = Why(
    "random ids of the patient's compartments: how far it reaches, without saying of what class they are"
)
SEALED: Final = Why("a tagged hash of sealed conditions: custodians find them by it, nobody else reads them")
SECOND: Final = Why("a second signature: nobody does alone what takes two")
SEQUENCE: Final = Why("its place in the log: a missing entry must be seen")
SHARING: Final = Why("public points: shares and partials are checked against them")
SIGNED_BY_ALL: Final = Why("both persons and the institution answer for the opening")
SIGNING: Final = Why("verifies signatures; random-looking, belongs to one identity")
SPONSOR: Final = Why("who vouches for the identity, and may suspend it")
STATUS: Final = Why("a suspended identity must be refused by every node")
TEAM: Final = Why("a random id: what a team is for is known off the chain")
TIME: Final = Why("block time, or a time that follows from it: in the header already")
VALIDATOR: Final = Why(
    "the node key of a validator: headers name the set by its hash, and everybody must know who is in it"
)
VERSION: Final = Why("it is read for as long as the chain is")
WHO: Final = Why("who is answerable: institutions and staff act under their own ids")
WRITTEN: Final = Why("one word of a short list: readers must see what was written without a reason")

Id = Annotated[codec.Bytes16, ID]
Patient = Annotated[codec.Bytes16, PATIENT]
Instant = Annotated[codec.Uint, PERIOD]
Who = Annotated[codec.Bytes16, WHO]
Time = Annotated[codec.Uint, TIME]
SigningKey = Annotated[codec.Bytes32, SIGNING]
Count = Annotated[codec.Uint, COUNT]
EncryptionKey = Annotated[codec.Bytes32, ENCRYPTION]
ValidatorKey = Annotated[codec.Bytes32, VALIDATOR]
Proof = Annotated[codec.Bytes64, PROOF]
Reader = Annotated[codec.Bytes16, READER]
Proxy = Annotated[codec.Bytes16, PROXY]
Height = Annotated[codec.Uint, HEIGHT]
Compartment = Annotated[codec.Bytes16, SCOPE]
Anchor = Annotated[codec.Bytes32, ANCHOR]
Letter = Annotated[codec.Bytes32, LETTER]
Team = Annotated[codec.Bytes16, TEAM]
Runs = Annotated[codec.Bytes16, RUNS]

BELOW: Final[dict[str, Why]] = {"Evidence": FAULT, "Validator": VALIDATOR}
"""Types of the floors below, which know nothing of contracts: one reason for all their fields."""
ABOVE: Final = ("consilium.applications.", "consilium.contracts.")
"""Here others may have these names."""


def reasons_of(kind: type[codec.Wire]) -> dict[str, str]:
    """Why each field of a type stands on the chain; empty where its type does not say."""
    if kind.__name__ in BELOW and not kind.__module__.startswith(ABOVE):
        return dict.fromkeys(kind.__struct_fields__, str(BELOW[kind.__name__]))
    hints = typing.get_type_hints(kind, include_extras=True)
    return {name: _reason(hints[name]) for name in kind.__struct_fields__}


def _reason(hint: Any) -> str:
    own = [one for one in getattr(hint, "__metadata__", ()) if isinstance(one, Why)]
    if own:
        return str(own[-1])
    return next(filter(None, map(_reason, typing.get_args(hint))), "")
