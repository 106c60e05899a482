"""Work out whose votes are missing, and how many more validators may fail before the chain halts.

Suppose that west and east both run, but cannot reach each other. North still receives all four votes, yet the chain
halts if north or south fails. Each validator therefore tells its peers which validators it cannot reach. The result
only informs operators, and consensus never reads it.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping
from itertools import combinations
from typing import Annotated, Any, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.membership import KEY_PREFIX_CHARS, LISTED_NAMES_MAX
from consilium.node.peers.messages import Kind, Send
from consilium.p2p.mesh import Mesh

CAPABILITY: Final = "links"
LIMITS: Final[dict[int, int]] = {Kind.UNREACHABLE: 16 + 34 * VALIDATORS_MAX}
MISSED_BLOCKS: Final = 2
"""A connected validator's vote is missing once it has voted for none of this many blocks, nor for a later one."""
GRACE_CHECKS: Final = 5
"""A block counts as missed only after this many checks, about one a second, because a slow validator votes late."""
REPORT_AFTER_S: Final = 5.0
"""A missing connection is reported only after this time, within which nodes that start together connect."""
REPEAT_CHECKS: Final = 10
"""The report is repeated this often, because a peer that has restarted has forgotten it."""

Link = tuple[bytes, bytes]


class Unreachable(codec.Wire, frozen=True):
    """The validators to which the sender has no connection."""

    keys: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=VALIDATORS_MAX)]


def failures_tolerated(voters: Collection[bytes], broken_links: Collection[Link], quorum: int) -> int:
    """Return how many more voters may fail so that a quorum of which all reach each other remains.

    The function discounts one end of each broken link. If many links are broken, the result can be too low, but it is
    never too high.
    """
    spare_count, links = len(voters) - quorum, list(broken_links)
    while links:
        ((worst_key, _),) = Counter(key for link in links for key in link).most_common(1)
        links = [link for link in links if worst_key not in link]
        spare_count -= 1
    return max(0, spare_count)


class FaultToleranceWatch:
    """Tracks the votes that this node receives and the connections that its peers lack. Use it from the event loop."""

    def __init__(
        self,
        own_key: bytes,
        names: Callable[[], Mapping[bytes, str]],
        executor: Executor,
        mesh: Mesh,
        send: Send,
        vote_heights: Mapping[bytes, int],
        tip_of: Callable[[bytes], int],
        is_catching_up: Callable[[], bool],
        is_silent: Callable[[], bool],
    ) -> None:
        self._own_key = own_key
        self._names = names
        self._executor = executor
        self._mesh = mesh
        self._send = send
        self._vote_heights = vote_heights
        self._tip_of = tip_of
        self._is_catching_up = is_catching_up
        self._is_silent = is_silent
        self._recent_tips: deque[int] = deque(maxlen=GRACE_CHECKS)
        self._watched_from: dict[bytes, int] = {}
        """For each connected validator, the height after which this node could have received its votes."""
        self._excused_after: dict[bytes, int] = {}
        """For each connected validator whose missed blocks were excused, the height of its last vote before them."""
        self._reports: dict[bytes, frozenset[bytes]] = {}
        self._last_report: list[bytes] = []
        self._check_count = 0

    @property
    def _validators(self) -> ValidatorSet:
        return self._executor.context.validators

    def handle(self, peer: bytes, body: bytes) -> None:
        """Store a peer's report. Raises Refused `codec.*` if it is malformed."""
        report = codec.decode(body, Unreachable, LIMITS[Kind.UNREACHABLE])
        if peer in self._validators:
            self._reports[peer] = frozenset(report.keys)

    def check(self) -> None:
        """Note the newest block, and tell the peers whom this node cannot reach. Call this about once a second."""
        tip_height = self._executor.store.tip.height
        self._recent_tips.append(tip_height)
        connected = self._mesh.connected() & set(self._validators.keys)
        watched_from = {} if self._is_catching_up() else self._watched_from
        self._watched_from = {key: watched_from.get(key, tip_height) for key in connected}
        self._excuse_fetched_blocks()
        self._reports = {key: report for key, report in self._reports.items() if key in connected}
        self._check_count += 1
        unreachable = sorted(
            peer.key
            for peer in self._mesh.peers()
            if peer.key in self._validators and peer.away_s >= REPORT_AFTER_S
        )
        is_due = unreachable != self._last_report or (unreachable and self._check_count % REPEAT_CHECKS == 0)
        if is_due and self._own_key in self._validators:
            self._last_report = unreachable
            for peer in connected:
                if CAPABILITY in self._mesh.about_peer(peer).split():
                    self._send(peer, Kind.UNREACHABLE, codec.encode(Unreachable(unreachable)))

    def status(self) -> dict[str, Any]:
        """Return the status section `fault_tolerance`. An observer receives no votes, and cannot tell."""
        validators = self._validators
        if self._own_key not in validators:
            return {"failures_tolerated": None, "missing_votes": [], "broken_links": [], "risk": ""}
        reasons = self._missing_votes()
        voters = [key for key in validators.keys if key not in reasons]
        # Both ends must agree, so that neither an outdated report nor a false one raises an alarm.
        broken_links = [
            (first, second)
            for first, second in combinations(filter(self._reports.__contains__, voters), 2)
            if second in self._reports[first] and first in self._reports[second]
        ]
        tolerated_count = failures_tolerated(voters, broken_links, validators.quorum)
        causes = [f"{self._name(key)} {reason}" for key, reason in reasons.items()]
        causes += [f"{self._name(first)} cannot reach {self._name(second)}" for first, second in broken_links]
        risk = ""
        if causes and not tolerated_count:
            has_quorum = len(voters) >= validators.quorum
            outlook = "one more failure could halt the chain" if has_quorum else "too few validators vote"
            risk = f"{outlook}, because {' and '.join(causes[:LISTED_NAMES_MAX])}"
        return {
            "failures_tolerated": tolerated_count,
            "failures_tolerated_max": len(validators.keys) - validators.quorum,
            "missing_votes": [
                {"name": self._name(key), "key": key.hex(), "reason": reason}
                for key, reason in reasons.items()
            ],
            "broken_links": [[self._name(first), self._name(second)] for first, second in broken_links],
            "risk": risk,
        }

    def _missing_votes(self) -> dict[bytes, str]:
        """Return the reason for each validator whose votes do not reach this node."""
        connected, reasons = self._mesh.connected(), {}
        for key in self._validators.keys:
            if key == self._own_key:
                if self._is_silent():
                    reasons[key] = "does not vote"
            elif key not in connected:
                reasons[key] = "is not connected"
            elif key in self._watched_from and self._has_missed_blocks(key):
                reasons[key] = "does not vote"
        return reasons

    def _has_missed_blocks(self, key: bytes) -> bool:
        last_height = max(self._watched_from[key], self._vote_heights.get(key, 0))
        return self._recent_tips[0] - last_height >= MISSED_BLOCKS

    def _excuse_fetched_blocks(self) -> None:
        """Restart the count for a validator that has fetched the blocks that it missed, once between two votes.

        A validator that starts late cannot vote for those blocks, and an idle chain may offer it no other for a while.
        """
        self._excused_after = {
            key: height for key, height in self._excused_after.items() if key in self._watched_from
        }
        for key in self._watched_from:
            vote_height = self._vote_heights.get(key, 0)
            has_fetched = self._has_missed_blocks(key) and self._tip_of(key) >= self._recent_tips[0]
            if has_fetched and self._excused_after.get(key) != vote_height:
                self._watched_from[key], self._excused_after[key] = self._recent_tips[-1], vote_height

    def _name(self, key: bytes) -> str:
        return self._names().get(key) or f"node {key.hex()[:KEY_PREFIX_CHARS]}…"
