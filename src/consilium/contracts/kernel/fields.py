"""Annotated field types that justify each value on the chain, which must hold no names, clinical data or free text.

Operation bodies, results, state entries and event data all reach the chain. Each of their fields carries a reason
that says what it reveals and why it is needed. A field without one fails a test. `scripts/docs` writes the table to
`docs/reference/contracts.md`.
"""

from __future__ import annotations

import typing
from typing import Annotated, Any, Final

from consilium.ledger import codec


class Why(str):
    """An `Annotated` marker that explains why a field must be on the chain."""

    __slots__ = ()


ALLOW: Final = Why("the verdict, which nodes and custodians enforce")
ALSO: Final = Why("random compartment ids; a record with several categories needs a permit for each")
ANCHOR: Final = Why("a tagged hash over ciphertext and its context, never over plaintext")
APPLICATION: Final = Why(
    "the application used, which the patient may want to know; applications have their own ids"
)
AUTOMATED: Final = Why("whether the request was automated, which the patient may want to know")
BALLOT: Final = Why("institutions vote openly and are accountable for their votes")
BASIS: Final = Why("a code from a short list, because every denial, allow or order must state its basis")
BUNDLE: Final = Why("a bundle is visible completely or not at all; its record count is observable anyway")
CHAINED: Final = Why("a tagged hash that makes a missing entry detectable")
CLASS: Final = Why("a blinded hash that only the patient's class map opens")
CLOSED: Final = Why("a code from a short list that determines which rules apply")
COUNT: Final = Why("a counter that prevents signature replay or enforces a limit")
CREDENTIAL: Final = Why("the random id of an auditor's credential, which every node checks")
CUSTODIAN: Final = Why("the institution that is accountable for the release")
CUSTODIANS: Final = Why("the institutions that enforce decisions about the compartment and serve its readers")
DOCUMENT: Final = Why("a tagged hash of a public document, used to find and verify it")
ENCRYPTION: Final = Why("a random-looking public key to which others encrypt")
ENVELOPE: Final = Why("a tagged hash of ciphertext, under which vaults store it")
EPHEMERAL: Final = Why("a one-time key to which the release for this request is encrypted")
EPOCH: Final = Why("the key to which a record is encrypted; an ended epoch is rejected")
ERASED_ENVELOPE: Final = Why("tagged hashes of erased ciphertext, which vaults reject permanently")
FAULT: Final = Why(
    "two conflicting signatures that prove a validator's fault and reveal nothing about patients"
)
FLAG: Final = Why("a patient's choice that every node must honour")
GENERAL: Final = Why(
    "whether this is the general category, which has different rules; sensitive categories stay "
    "indistinguishable"
)
GROWTH: Final = Why("recent state growth, so that all nodes enforce quotas identically")
HEIGHT: Final = Why("a block height")
HOLDERS: Final = Why("who must destroy data and attest it, so that missing attestations are visible")
ID: Final = Why("a random id that reveals nothing and is needed to refer to the object")
JUDGED: Final = Why("a finding of every node, so that abuse is visible")
KEPT: Final = Why("what a legal hold retains; the patient has a right to know by whom, why and until when")
KIND: Final = Why("institution, patient, practitioner or application, which determines permissions")
LAST_EPOCH: Final = Why("the last epoch affected; records of later epochs remain")
LETTER: Final = Why(
    "a tagged hash of encrypted private data, which nodes store for the readers that the object names"
)
LINE: Final = Why("a position in the patient's accounting, so that a missing entry is detectable")
LIST: Final = Why("ids in chronological order, so that decisions need no search")
NAMED: Final = Why("random ids that identify exactly what is decided or erased")
OPENED: Final = Why("the time of access, which the review needs")
OPENERS: Final = Why("the holders of the emergency key, against whom the log is checked")
OUTCOME: Final = Why("the outcome, as a code from a short list")
PARTS: Final = Why("a structure whose fields each have their own reason")
PATIENT: Final = Why("a pseudonym that identifies the data subject without revealing who they are")
PERIOD: Final = Why("a period bound in block time, which is the same on every node")
PROOF: Final = Why("proves that the key's holder agrees to this use of the key")
PROXY: Final = Why(
    "who may act for a pseudonym (staff, an institution or another pseudonym), which every node must check"
)
PUBLISHED: Final = Why("published deliberately by an institution for everyone; never about a patient")
PURPOSE: Final = Why(
    "an HL7 PurposeOfUse code; consents are purpose-specific, and the access log must show the purpose"
)
QUARTER_DAY: Final = Why("a quarter day that is the same for everyone, so that no birth date is revealed")
READER: Final = Why("who is accountable for the access; institutions and staff act under their own ids")
REASON: Final = Why("one of three codes that name no illness, needed for the review")
RECORD_COUNT: Final = Why("the number of records; the ids are only in the decision")
RELEASED: Final = Why("the time of release, which an accounting of disclosures requires")
REQUEST: Final = Why("the decision under which data was released, which is already public")
REVIEW: Final = Why("the review's outcome, so that abuse is visible")
ROLES: Final = Why("an institution's permissions, which must be publicly verifiable")
RULE: Final = Why("a network setting, which must be publicly verifiable")
RUNS: Final = Why("the institution that is accountable for the validator and votes with its weight")
SCOPE: Final = Why(
    "random ids of the patient's compartments, which give the scope without revealing categories"
)
SEALED: Final = Why("a tagged hash of encrypted conditions, which only custodians can read")
SECOND: Final = Why("a co-signature for operations that need two parties")
SEQUENCE: Final = Why("a position in the log, so that a missing entry is detectable")
SHARING: Final = Why("public points against which key shares and partial decryptions are verified")
SIGNED_BY_ALL: Final = Why("both practitioners and the institution are accountable for the access")
SIGNING: Final = Why("a random-looking key that verifies one identity's signatures")
SPONSOR: Final = Why("the institution that vouches for the identity and may suspend it")
STATUS: Final = Why("every node must reject a suspended identity")
TEAM: Final = Why("a random id; the team's purpose is known only off the chain")
TIME: Final = Why("block time or a time derived from it, which is already in the header")
VALIDATOR: Final = Why(
    "a validator's node key; headers commit to the validator set, so its members must be public"
)
VERSION: Final = Why("a format version, because the entry must stay readable for the life of the chain")
WHO: Final = Why("who is accountable; institutions and staff act under their own ids")
WRITTEN: Final = Why("a code from a short list, so that readers can see what was written without a basis")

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
"""The on-chain types from lower layers, which cannot import this module's annotations. Each maps to the reason why its
fields must be on the chain.
"""
ABOVE: Final = ("consilium.applications.", "consilium.contracts.")
"""The module prefixes in which an unrelated type may share a name from BELOW."""


def reasons_of(kind: type[codec.Wire]) -> dict[str, str]:
    """Return, for each field of a wire type, the declared reason why it must be on the chain, or an empty string if it
    has none.
    """
    if kind.__name__ in BELOW and not kind.__module__.startswith(ABOVE):
        return dict.fromkeys(kind.__struct_fields__, str(BELOW[kind.__name__]))
    type_hints = typing.get_type_hints(kind, include_extras=True)
    return {name: _reason(type_hints[name]) for name in kind.__struct_fields__}


def _reason(type_hint: Any) -> str:
    reasons = [
        annotation for annotation in getattr(type_hint, "__metadata__", ()) if isinstance(annotation, Why)
    ]
    if reasons:
        return str(reasons[-1])
    return next(filter(None, map(_reason, typing.get_args(type_hint))), "")
