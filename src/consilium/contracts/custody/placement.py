"""Where an existing epoch belongs: the only custodians and threshold to which it may be re-shared.

The result follows from the ledger alone, so no member chooses it. It does not depend on a compartment's category
or use, so re-sharing reveals neither.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from consilium.contracts.network import ballot, replication
from consilium.contracts.network.replication import Placement
from consilium.contracts.people import identity
from consilium.contracts.records import departures, records
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet


@dataclass(frozen=True, slots=True)
class Membership:
    """The institutions that may become custodians (in ascending order), and the replication factor."""

    state: StateReader
    members: tuple[bytes, ...]
    operators: frozenset[bytes]
    """The institutions that run a validator, or whose validator has been accepted."""
    factor: int

    def remains(self, custodian: bytes) -> bool:
        """Return whether a custodian keeps its compartments. It need not run a validator, unless it once did."""
        if custodian in self.members:
            return True
        departure = departures.departure(self.state, custodian)
        is_gone = departure.is_leaving or (departure.is_removed and custodian not in self.operators)
        return not is_gone and identity.has_role(self.state, custodian, identity.CUSTODIAN)


def membership(state: StateReader, validators: ValidatorSet, time_ms: int) -> Membership:
    """Read the membership. `validators` is the set in force, which a newer decided set overrides."""
    decided = ballot.VALIDATORS.get(state)
    running = [one.institution for one in (validators if decided is None else decided).validators]
    accepted = [one.institution for one in ballot.candidates(state) if time_ms < one.expires_ms]
    members = replication.members(state, running)
    factor = replication.factor(state, time_ms)
    return Membership(state, tuple(members), frozenset([*running, *accepted]), factor)


def current(epoch: records.Epoch) -> Placement:
    """Return an epoch's present custodians and threshold."""
    return Placement(tuple(epoch.custodians), epoch.threshold)


def target(epoch: records.Epoch, network: Membership, passed_over: Collection[bytes] = ()) -> Placement:
    """Return the custodians and threshold that an epoch should have.

    Custodians that remain members keep their places. The members that follow the first custodian in a ring replace
    the others, and bring the epoch up to the replication factor. The threshold never falls. Unless the factor is 1 or
    only one member is left, it rises to two if a custodian is added, so that the new one cannot decrypt alone. If too
    few members are left for the threshold, the epoch stays where it is.

    Args:
        epoch: The epoch's current sharing.
        network: The current membership.
        passed_over: Members that are left out if the epoch must move and there are enough others.
    """
    usual = _placement(epoch, network, ())
    if usual == current(epoch) or not passed_over:
        return usual
    other = _placement(epoch, network, passed_over)
    return usual if {*other.custodians} == {*usual.custodians} else other


def _placement(epoch: records.Epoch, network: Membership, passed_over: Collection[bytes]) -> Placement:
    kept = [one for one in epoch.custodians if network.remains(one)]
    start = sum(one <= epoch.custodians[0] for one in network.members)
    ring = [one for one in (*network.members[start:], *network.members[:start]) if one not in kept]
    candidates = sorted([*kept, *ring], key=lambda one: one in passed_over)
    threshold, size = epoch.threshold, len(epoch.custodians)
    if min(network.factor, len(candidates)) >= replication.FACTOR_MIN:
        size = max(size, replication.holders_needed(threshold, network.factor))
    is_added = not {*candidates[:size]} <= {*kept}
    if is_added and network.factor >= replication.FACTOR_MIN and len(candidates) >= replication.THRESHOLD_MIN:
        threshold = max(threshold, replication.THRESHOLD_MIN)
    custodians = tuple(candidates[: max(size, threshold)])
    return Placement(custodians, threshold) if len(custodians) >= threshold else current(epoch)


def confirmations_needed(placement: Placement) -> int:
    """Return how many custodians must hold a new sharing before it replaces the old one.

    One more than the threshold is needed, so that a custodian that confirms falsely cannot make the key unusable.
    """
    return min(placement.threshold + 1, len(placement.custodians))
