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

LISTED_NAMES_MAX: Final = 6
KEY_PREFIX_CHARS: Final = 12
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


def members(executor: Executor, configured_peers: Sequence[ConfiguredPeer]) -> dict[bytes, Address | None]:
    """Return the key of each peer that may connect, with its address if the configuration has one.

    This function reads state, so call it in a thread.
    """
    context, state = executor.context, executor.store.state
    addresses_by_key: dict[bytes, Address | None] = dict.fromkeys(context.validators.keys)
    next_validators = executor.validators_at(context.height + 1)
    if next_validators is not None:
        addresses_by_key.update(dict.fromkeys(next_validators.keys))
    tip_ms = executor.store.tip.time_ms
    addresses_by_key.update(
        {candidate.key: None for candidate in ballot.candidates(state) if tip_ms < candidate.expires_ms}
    )
    for peer in configured_peers:
        key = bytes(peer.key)
        if key not in addresses_by_key:
            key = newest_key(state, key)
        if key in addresses_by_key or ballot.RETIRED.get(state, key) is None:
            addresses_by_key[key] = Address(peer.host, peer.port)
    return addresses_by_key


def reaches_quorum(executor: Executor, own_key: bytes, connected_keys: frozenset[bytes]) -> bool:
    """Return whether the node with this key and its connected validators together form a quorum."""
    return connected_validator_count(executor, own_key, connected_keys) >= executor.context.validators.quorum


def validators_needed(validators: ValidatorSet, *, validates: bool) -> int:
    """Return how many validators a node must reach, including itself.

    An observer needs only one, and most validators do not know its key.
    """
    return validators.quorum if validates else 1


def connected_validator_count(executor: Executor, own_key: bytes, connected_keys: frozenset[bytes]) -> int:
    """Return how many validators of the current height are connected, including this node."""
    return sum(
        1
        for validator_key in executor.context.validators.keys
        if validator_key == own_key or validator_key in connected_keys
    )


def describe_absent_validators(
    executor: Executor, own_key: bytes, connected_keys: frozenset[bytes], names_by_key: Mapping[bytes, str]
) -> str:
    """Return a phrase that lists the disconnected validators, by institution name if it is known."""
    absent_keys = [
        validator_key
        for validator_key in executor.context.validators.keys
        if validator_key != own_key and validator_key not in connected_keys
    ]
    labels = [
        names_by_key.get(validator_key) or f"node {validator_key.hex()[:KEY_PREFIX_CHARS]}…"
        for validator_key in absent_keys
    ]
    if len(labels) > LISTED_NAMES_MAX:
        labels[LISTED_NAMES_MAX:] = [f"{len(labels) - LISTED_NAMES_MAX} others"]
    return " and ".join(filter(None, (", ".join(labels[:-1]), *labels[-1:])))


def quorum_wait_message(
    absent_names: str, reachable_count: int, validators: ValidatorSet, *, validates: bool = True
) -> str:
    """Return a message that says which validators the node is waiting for."""
    validator_count = len(validators.validators)
    return SENTENCES["node.waiting"].format(
        whom=absent_names,
        reachable=reachable_count,
        validators=validator_count,
        needed=validators_needed(validators, validates=validates),
    )


def may_change_members(commit: Commit) -> bool:
    """Return whether a committed block may have changed the membership.

    That is the case if the block has a governance event or changes the validator set.
    """
    header = commit.block.header
    if header.validators_hash != header.next_validators_hash:
        return True
    return any(kind.startswith(GOVERNANCE) for kind in {event.kind for event in commit.outcome.events})
