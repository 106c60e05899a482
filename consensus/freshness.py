"""Whether a node has every block that was decided before it asked, and what time it is, by the word of a quorum.

A node cannot see that it is cut off, or fed old blocks late: its newest block looks the same either way, and its clock
may be wrong. So it asks, with a fresh nonce, and validators answer with two numbers, signed: the highest block that
they have *sealed*, and the time by their own clock.

*Height.* A block is decided once a quorum has sealed it, and two quorums share an honest validator. So if a quorum says
that it has sealed nothing above a height, nothing above it was decided before the question was put, and who has all
blocks up to there has seen every revocation that anybody was told of by then. Whoever claims too much is left out of
the quorum: as many liars as the network bears can neither open the gate nor keep it shut.

*Time.* The middle of a quorum's clocks lies between those of honest validators. Whoever knows it goes on by its own
monotonic clock, and need not believe its own wall clock.

docs/internals/consensus.md, "Freshness", has the argument; the host that asks is `node.consensus.freshness`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec, crypto
from consilium.ledger.crypto import SigningKey, Tag, Verify
from consilium.ledger.validators import ValidatorSet

HOPS_MAX: Final = 3
"""A question goes on through so many nodes at most, to validators that the asker cannot reach itself."""
NEWEST_REQUEST_BYTES_MAX: Final = 32
NEWEST_BYTES_MAX: Final = 192
CLOCKS_AGREE_MS: Final = 1_000
"""A clock that is no farther from the middle of a quorum's is right."""
CLOCK_WRONG_MS: Final = 2_000
"""Two clocks that are farther apart are worth a word."""

_NEWEST_TAG: Final = Tag("consilium/newest/1")


class NewestRequest(codec.Wire, frozen=True):
    """What is the highest block that you sealed, and what is the time? `nonce` comes back. Who is asked passes the
    question on where `hops` are left."""

    nonce: codec.Bytes16
    hops: Annotated[int, msgspec.Meta(ge=0, le=HOPS_MAX)]


class Newest(codec.Wire, frozen=True):
    """A validator's answer, on its way through others perhaps. `height`: nothing above it was sealed by `validator`."""

    nonce: codec.Bytes16
    validator: codec.Bytes32
    height: codec.Uint
    time_ms: codec.Uint
    signature: codec.Bytes64


def sign_newest(key: SigningKey, chain_id: bytes, nonce: bytes, height: int, time_ms: int) -> Newest:
    """Answer a question as a validator."""
    signature = key.sign(_digest(chain_id, nonce, key.public, height, time_ms))
    return Newest(nonce, key.public, height, time_ms, signature)


def is_signed(answer: Newest, chain_id: bytes, verify: Verify = crypto.verify) -> bool:
    """Whether the validator that the answer names signed it, for this chain."""
    digest = _digest(chain_id, answer.nonce, answer.validator, answer.height, answer.time_ms)
    return verify(answer.validator, digest, answer.signature)


def _digest(chain_id: bytes, nonce: bytes, validator: bytes, height: int, time_ms: int) -> crypto.Digest:
    return _NEWEST_TAG.digest(
        chain_id, nonce, validator, height.to_bytes(8, "big"), time_ms.to_bytes(8, "big")
    )


def needed_height(heights: Mapping[bytes, int], sets: Sequence[ValidatorSet]) -> int | None:
    """Up to where a node must have all blocks to have seen whatever was decided before it asked: the least height above
    which a quorum of each set has sealed nothing. None while fewer have answered. `heights` are by key."""
    needed = 0
    for validators in sets:
        claimed = sorted(heights[key] for key in validators.keys if key in heights)
        if len(claimed) < validators.quorum:
            return None
        needed = max(needed, claimed[validators.quorum - 1])
    return needed


def middle(values: Iterable[int]) -> tuple[int, int]:
    """The two in the middle, or the one twice: where a quorum's clocks are given, an honest one says the same or less,
    and an honest one the same or more. ValueError for none."""
    ordered = sorted(values)
    if not ordered:
        raise ValueError("the middle of nothing")
    return ordered[(len(ordered) - 1) // 2], ordered[len(ordered) // 2]


def corrected(own_ms: int, earliest_ms: int, latest_ms: int) -> int:
    """What time it is: by the own clock where it agrees with the middle of a quorum's, else by that."""
    if own_ms < earliest_ms - CLOCKS_AGREE_MS:
        return earliest_ms
    return latest_ms if own_ms > latest_ms + CLOCKS_AGREE_MS else own_ms


@dataclass(frozen=True, slots=True)
class Apart:
    """How a clock stands beside those of others: `ahead_ms` (behind: negative) of `clocks` among `validators`."""

    ahead_ms: int
    clocks: int
    validators: int

    def __str__(self) -> str:
        side = "ahead of" if self.ahead_ms > 0 else "behind"
        apart_s = (abs(self.ahead_ms) + 500) // 1000
        return f"this clock is {apart_s} s {side} {self.clocks} of {self.validators} validators"


def apart(ahead_ms: Sequence[int], validators: int) -> Apart | None:
    """What is to be said of a clock that is so far ahead of each other validator's that is known; None where most of
    these agree with it."""
    for side in (1, -1):
        far = [one for one in ahead_ms if one * side > CLOCK_WRONG_MS]
        if 2 * len(far) > len(ahead_ms):
            return Apart(middle(far)[0], len(far), validators)
    return None
