"""Determine which peers may connect: upcoming validators, candidates, and configured peers that were not removed.

The result depends only on the configuration and the ledger, so all nodes reach the same view.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import newest_key
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet
from consilium.node.consensus.executor import Commit, Executor
from consilium.p2p.mesh import Address
from consilium.runtime.logging.console import SENTENCES

NAMED_MAX: Final = 6
UNNAMED_CHARS: Final = 12
GOVERNANCE: Final = "governance."
LEDGER_MEMBERS_MAX: Final = 2 * VALIDATORS_MAX + ballot.CANDIDATES_MAX
"""The most members that the ledger can name: two validator sets and all candidates."""


class ConfiguredPeer(Protocol):
    """A node that the operator has listed, with its address."""

    @property
    def key(self) -> bytes: ...

    @property
    def host(self) -> str: ...

    @property
    def port(self) -> int: ...


def members(executor: Executor, configured: Sequence[ConfiguredPeer]) -> dict[bytes, Address | None]:
    """Keys, each with the address to dial where the configuration has one. Reads state: call it from a thread."""
    context, state = executor.context, executor.store.state
    known: dict[bytes, Address | None] = dict.fromkeys(context.validators.keys)
    following = executor.validators_at(context.height + 1)
    if following is not None:
        known.update(dict.fromkeys(following.keys))
    tip_ms = executor.store.tip.time_ms
    known.update({one.key: None for one in ballot.candidates(state) if tip_ms < one.expires_ms})
    for peer in configured:
        key = bytes(peer.key)
        if key not in known:
            key = newest_key(state, key)
        if key in known or ballot.RETIRED.get(state, key) is None:
            known[key] = Address(peer.host, peer.port)
    return known


def reaches_quorum(executor: Executor, key: bytes, connected: frozenset[bytes]) -> bool:
    """Whether a node with this key is connected to so many validators that, with itself, they can decide."""
    return connected_validator_count(executor, key, connected) >= executor.context.validators.quorum


def needed(validators: ValidatorSet, *, validates: bool) -> int:
    """Return how many validators a node must reach, including itself.

    An observer needs only one, and most validators do not know its key.
    """
    return validators.quorum if validates else 1


def connected_validator_count(executor: Executor, key: bytes, connected: frozenset[bytes]) -> int:
    """How many validators of the present height are connected, this node among them."""
    return sum(1 for one in executor.context.validators.keys if one == key or one in connected)


def describe_absent_validators(
    executor: Executor, key: bytes, connected: frozenset[bytes], names: Mapping[bytes, str]
) -> str:
    """Return a phrase that lists the disconnected validators, by institution name if it is known."""
    away = [one for one in executor.context.validators.keys if one != key and one not in connected]
    told = [names.get(one) or f"node {one.hex()[:UNNAMED_CHARS]}…" for one in away]
    if len(told) > NAMED_MAX:
        told[NAMED_MAX:] = [f"{len(told) - NAMED_MAX} others"]
    return " and ".join(filter(None, (", ".join(told[:-1]), *told[-1:])))


def quorum_wait_message(
    whom: str, reachable: int, validators: ValidatorSet, *, validates: bool = True
) -> str:
    """Return a message that says which validators the node is waiting for."""
    known = len(validators.validators)
    return SENTENCES["node.waiting"].format(
        whom=whom, reachable=reachable, validators=known, needed=needed(validators, validates=validates)
    )


def may_change_members(commit: Commit) -> bool:
    """Whether a committed block may have changed who the members are: by a decision, or by one that takes effect."""
    header = commit.block.header
    if header.validators_hash != header.next_validators_hash:
        return True
    return any(kind.startswith(GOVERNANCE) for kind in {event.kind for event in commit.outcome.events})
