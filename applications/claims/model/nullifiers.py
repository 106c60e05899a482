"""The marks of a billed line: numbers that provider, patient, service and day decide, and only the provider can make.

What a line is about is hashed to a point `P` of the group, and the mark is a hash of `a · P`, where `a` is the secret
behind the provider's public point on the ledger. A proof shows that `a` was used. So a provider has no second mark for
another payer; and nobody else can try out which service a mark stands for.

Documents name one service by several codes. Each has a mark of its own, and one that is known is enough: who adds a
code, or leaves one out, bills the same line. Modifiers count as they are, for they tell services apart.

Two lines of one claim that are alike in all that counts are told apart by their number among these.

Source: this is a verifiable random function as RFC 9381 describes them, with the project's own hash to the group.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import date
from typing import Final

from consilium.applications.claims.contract import MARKS_MAX
from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.model.documents import Bill, Line
from consilium.client import Wallet, group
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused, Tag, codec

_LINE: Final = Tag("consilium/claims/line/1")
_PROOF: Final = Tag("consilium/claims/line-proof/1")
_MARK: Final = Tag("consilium/claims/mark/1")


class Proof(codec.Wire, frozen=True):
    """`a · P`, and that it was made with the provider's secret."""

    power: codec.Bytes32
    proof: codec.Bytes64


def marked(wallet: Wallet, chain_id: bytes, person: bytes, bill: Bill) -> tuple[Proof, ...]:
    """The marks of a claim's lines with their proofs, as its provider. `person` is the patient (16 bytes). Raises
    Refused `claims.too_many_lines`."""
    every, found = _said(chain_id, person, bill), []
    if len(every) > MARKS_MAX:
        raise TOO_MANY_LINES(f"its services have {len(every)} codes; the limit is {MARKS_MAX}")
    for said in every:
        point = group.hash_to_point(_LINE, said)
        power = group.multiply(wallet.point_secret, point)
        binding = _PROOF.digest(said)
        found.append(
            Proof(power, group.prove_equality(wallet.point_secret, wallet.point, point, power, binding))
        )
    return tuple(found)


def mark_of(proof: Proof) -> bytes:
    """What stands on the ledger (16 bytes)."""
    return _MARK.digest(proof.power)[:ID_BYTES]


def are_sound(
    proofs: Sequence[Proof], provider_point: bytes, chain_id: bytes, person: bytes, bill: Bill
) -> bool:
    """Whether these are the marks of the claim's lines, made by the provider with this public point."""
    said = _said(chain_id, person, bill)
    if len(said) != len(proofs):
        return False
    try:
        return all(
            group.verify_equality(
                provider_point, group.hash_to_point(_LINE, one), proof.power, _PROOF.digest(one), proof.proof
            )
            for one, proof in zip(said, proofs, strict=True)
        )
    except Refused:
        return False


def _said(chain_id: bytes, person: bytes, bill: Bill) -> list[bytes]:
    """What each line is about, as bytes: once for each code of its service."""
    before: Counter[tuple[object, ...]] = Counter()
    found = []
    for line in bill.lines:
        for code in sorted({*line.service}) or [""]:
            about = (code, tuple(sorted({*line.modifiers})), _day(line, bill.written))
            found.append(codec.encode((chain_id, person, *about, before[about])))
            before[about] += 1
    return found


def _day(line: Line, written: date | None) -> str:
    day = line.first_day or written
    return "" if day is None else day.isoformat()
