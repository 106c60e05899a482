"""Compare this node's chain with those of its peers, and stop the node or raise an alarm if they differ.

When a peer announces another tip, the two nodes exchange their headers of the lower tip's height. If those differ, the
node searches for the last common block by bisection. That also finds a rival block whose signers it knows, because both
chains have the same validators where they part. A peer that has pruned that block's certificate proves the block with
a later one. `consensus.forks` decides what a rival block means.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

import structlog

from consilium.consensus.forks import RivalBlock, must_stop
from consilium.consensus.generations import certified_in
from consilium.consensus.replica import Replica
from consilium.ledger import codec
from consilium.ledger.block import HEARTBEAT_MS, CommitCertificate, Header, check_certified
from consilium.ledger.errors import Contradicted, InvariantBroken, PeerFault, Refused
from consilium.ledger.merkle import leaf_hash, verify_inclusion
from consilium.node.consensus import succession
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.membership import KEY_PREFIX_CHARS
from consilium.node.consensus.ports import MeshSender
from consilium.node.peers.messages import LIMITS, Ancestry, HeaderMessage, Kind, Tip
from consilium.p2p.frame import Lane
from consilium.runtime.clock import wall_ms

CAPABILITY: Final = "headers"
"""A node advertises this if it understands `Kind.HEADER` and `Kind.ANCESTRY`."""
COMPARE_EVERY_S: Final = 5.0
"""The minimum time between two comparisons with one peer."""
STOP_DELAY_S: Final = 3.0
"""How long a node stays connected after it has stopped voting, so that both sides find their last common block."""
RECOVERY_DELAY_S: Final = 10.0
"""The same delay for a rival of a later generation, so that the certificate of the missed recovery can arrive."""
CLOCK_MARGIN_MS: Final = 60_000
"""A node has caught up once its tip is this much newer than the arrival of a proof. This allows for clock skew."""
RUNNING_MS: Final = 4 * HEARTBEAT_MS
"""Another chain counts as running if its tip is at most this much older than this node's."""
HANDOVER_ALARM_S: Final = 300.0
"""How long the alarm for a discarded or superseded handover lasts after its last delivery."""

_log = structlog.get_logger("consilium.node")


class Forked(Contradicted):
    """This node's validators have certified another chain, which has the same blocks at least up to `common_height`."""

    code = "chain.forked"

    def __init__(self, reason: str, common_height: int) -> None:
        super().__init__(reason)
        self.common_height = common_height


@dataclass(slots=True)
class _Comparison:
    """A search for the last block that a peer shares. It lies from `common_height` to below `rival_height`."""

    started_s: float
    rival_height: int
    common_height: int = 0
    requested_height: int | None = None


class ForkWatch:
    """Detects peers on another chain. Use it from one event loop. It keeps one entry for each member of the mesh."""

    def __init__(
        self,
        *,
        executor: Executor,
        replica: Replica,
        sender: MeshSender,
        capabilities_of: Callable[[bytes], str],
        names: Callable[[], Mapping[bytes, str]],
        settled_ms: int = 0,
    ) -> None:
        self._executor = executor
        self._replica = replica
        self._sender = sender
        self._capabilities_of = capabilities_of
        self._names = names
        self._settled_ms = settled_ms
        self._comparisons: dict[bytes, _Comparison] = {}
        self._common_heights: dict[bytes, int] = {}
        """The result of the last finished search that found a difference, by peer."""
        self._rival_heights: dict[bytes, int] = {}
        """The lowest height at which each peer has shown another block, until it returns to this chain."""
        self._proofs: asyncio.Queue[RivalBlock] = asyncio.Queue(maxsize=1)
        self._has_stopped_voting = False
        self._handover_alarm = ""
        self._handover_alarm_timer: asyncio.TimerHandle | None = None
        self.peer_heights: dict[bytes, int] = {}
        """The height that each peer announced last."""
        self.problem = ""
        """The reason why the node is about to stop, or an empty string."""

    def status(self) -> dict[str, Any]:
        """Return the `forks` section of `NodeApi.status`."""
        alarms = [*(self._alarm(peer) for peer in sorted(self._rival_heights)), self._handover_alarm]
        return {
            "rivals": [
                {"name": self._name(peer), "height": height}
                for peer, height in sorted(self._rival_heights.items())
            ],
            "problem": self.problem,
            "warning": "; ".join(filter(None, alarms)),
        }

    def is_rival(self, peer: bytes) -> bool:
        """Return whether a peer has shown a block of another chain, and has not returned to this one."""
        return peer in self._rival_heights

    async def run(self) -> None:
        """Wait for the proof of a fork, and raise Forked."""
        while True:
            rival = await self._proofs.get()
            is_later = rival.generation > self._executor.context.generation
            caught_up_ms = wall_ms() + CLOCK_MARGIN_MS
            # A node that is catching up may yet learn that the rival's signers have been superseded.
            while self._stop_voting_for(rival):
                height = self._executor.context.height
                await asyncio.sleep(RECOVERY_DELAY_S if is_later else STOP_DELAY_S)
                # A peer can claim any height, so the certified time of the tip limits the wait.
                is_catching_up = self._executor.store.tip.time_ms < caught_up_ms and (
                    height < self._executor.context.height <= max(self.peer_heights.values(), default=0)
                )
                if self._has_stopped_voting or (not is_catching_up and self._stop_voting_for(rival)):
                    common_height = min(self._common_heights.values(), default=0)
                    raise Forked(self.problem, min(common_height, rival.header.height - 1))
            self.problem, self._replica.is_paused = "", False

    def _stop_voting_for(self, rival: RivalBlock) -> bool:
        """Stop voting if the rival block requires that. Return whether the node must stop."""
        if self._has_stopped_voting:
            return True
        context, validator_sets = self._executor.context, self._executor.coming_validators()
        if not must_stop(rival, context.generation, validator_sets, self._settled_ms):
            return False
        if self._replica.can_vote:
            self._replica.suspend()
            self._has_stopped_voting = True
        return True

    async def compare_tip(self, peer: bytes, tip: Tip) -> None:
        """Note a peer's announcement, and start a comparison if its tip is not this node's."""
        self.peer_heights[peer] = tip.height
        own_tip, now_s = self._executor.store.tip, asyncio.get_running_loop().time()
        if tip.hash == own_tip.block_hash:
            self._note_common(peer, own_tip.height)
            return
        height, last_comparison = min(tip.height, own_tip.height), self._comparisons.get(peer)
        is_due = last_comparison is None or now_s >= last_comparison.started_s + COMPARE_EVERY_S
        if height > 0 and is_due and CAPABILITY in self._capabilities_of(peer).split():
            self._comparisons[peer] = _Comparison(now_s, height + 1)
            await self._request(peer, height)

    async def handle(self, peer: bytes, body: bytes) -> None:
        """Handle a `Kind.HEADER` message. Raises PeerFault or Refused if the peer is at fault."""
        message = self._decode(body)
        height = message.header.height
        if not 0 < height <= self._executor.store.tip.height:
            return
        response = await asyncio.to_thread(self._own_header, height, is_request=False)
        if message.is_request:
            self._sender.send(peer, Kind.HEADER, codec.encode(response), Lane.VOTES)
        is_common = response.header == message.header
        if is_common:
            self._note_common(peer, height)
        else:
            await self.report_rival(peer, message.header, message.certificate)
            if message.is_request and response.certificate is None:
                await self._send_ancestry(peer, response.header)
        comparison = self._comparisons.get(peer)
        if message.is_request or comparison is None or comparison.requested_height != height:
            return
        comparison.requested_height = None
        if is_common:
            comparison.common_height = height
        else:
            comparison.rival_height = height
        if comparison.rival_height > comparison.common_height + 1:
            await self._request(peer, (comparison.common_height + comparison.rival_height) // 2)
        elif self._rival_heights.get(peer) == comparison.rival_height:
            self._common_heights[peer] = comparison.common_height

    async def check_ancestry(self, peer: bytes, body: bytes) -> None:
        """Handle a `Kind.ANCESTRY` message. Raises PeerFault or Refused if the peer is at fault."""
        message, store = codec.decode(body, Ancestry, LIMITS[Kind.ANCESTRY]), self._executor.store
        descendant, height = message.descendant, message.proof.index
        if descendant.chain_id != self._executor.context.chain_id or not verify_inclusion(
            leaf_hash(message.ancestor_hash),
            height,
            descendant.height,
            message.proof.path,
            descendant.history_root,
        ):
            raise PeerFault("the header's history does not contain that block of this network")
        if height > store.tip.height:
            return
        if message.ancestor_hash != (await asyncio.to_thread(store.header, height)).hash:
            await self.report_rival(peer, descendant, message.certificate)

    async def report_rival(self, peer: bytes, header: Header, certificate: CommitCertificate | None) -> None:
        """Raise the alarm for a block of another chain, and stop the node if its certificate requires that.

        Raises Refused `certificate.invalid`.
        """
        rival = None if certificate is None else await asyncio.to_thread(self._verify, header, certificate)
        is_new = peer not in self._rival_heights
        self._rival_heights[peer] = min(header.height, self._rival_heights.get(peer, header.height))
        if is_new:
            _log.error("chain.rival", reason=self._alarm(peer))
        self._stop_if_required(
            rival,
            f"this node is on a fork: its validators have also certified block {header.hash.hex()[:16]} of "
            f"height {header.height}, which {self._name(peer)} has on another chain",
        )

    async def check_handover(self, body: bytes) -> None:
        """Stop a sole validator if an anonymous sender shows a block that it has signed and forgotten.

        A former sole validator only raises an alarm. Raises PeerFault or Refused if the message is invalid.
        """
        message, context = self._decode(body), self._executor.context
        header, tip = message.header, context.parent
        # A node that is catching up lacks its own blocks too, but it does not vote.
        is_voting = self._replica.can_vote and tip.height > 0
        # A healthy node signs the child of its tip before it stores that block.
        if not is_voting or header.parent == tip.hash or message.certificate is None:
            return
        rival = await asyncio.to_thread(self._verify, header, message.certificate)
        # The next validators may be ahead of this node, so only its own signature proves that it has forgotten a block.
        if rival is None or len(rival.signers) != 1 or not self._replica.votes_with(*rival.signers):
            return
        if header.height > tip.height or header != await asyncio.to_thread(
            self._executor.store.header, header.height
        ):
            self._stop_if_required(
                rival if context.validators.n == 1 else None,
                f"this node runs from an old copy of its folder: its key has signed block {header.hash.hex()[:16]} "
                f'of height {header.height}, which its chain lacks; see "Old copy of a founder" in the runbook',
            )
            if not self.problem:
                self._raise_handover_alarm(header.height)

    async def check_succession(self, body: bytes) -> None:
        """Stop a validator if an anonymous sender proves that a chain which it has left is still running.

        Raises PeerFault or Refused if the message is invalid.
        """
        context = self._executor.context
        if self.problem or not self._replica.can_vote or context.parent.height == 0:
            return
        # The other chain must have a recent block, which follows the last recovery and the last choice of a chain.
        since_ms = max(self._settled_ms, context.generation * 1000, context.parent.time_ms - RUNNING_MS)
        rival = await asyncio.to_thread(
            succession.running_rival,
            body,
            self._executor.store,
            context.parent,
            since_ms,
            self._replica.votes_with,
        )
        if rival is None:
            return
        is_own_block = len(rival.signers) == 1 and self._replica.votes_with(*rival.signers)
        if (
            is_own_block
            or sum(key in context.validators for key in rival.signers) >= context.validators.quorum
        ):
            self._stop_if_required(
                rival,
                f"this node is on a fork: its validators handed the chain to others in block {rival.header.height}, "
                'which it lacks, and those still run that chain; see "Mistaken recovery" in the runbook',
            )

    def _raise_handover_alarm(self, height: int) -> None:
        alarm = (
            f"another node has shown block {height}, which this node has signed but its chain lacks: "
            'members may still run that chain, so see "Two chains" in the runbook'
        )
        if not self._handover_alarm:
            _log.error("chain.rival", reason=alarm)
        if self._handover_alarm_timer is not None:
            self._handover_alarm_timer.cancel()
        self._handover_alarm = alarm
        self._handover_alarm_timer = asyncio.get_running_loop().call_later(
            HANDOVER_ALARM_S, self._end_handover_alarm
        )

    def _end_handover_alarm(self) -> None:
        self._handover_alarm = ""

    def _stop_if_required(self, rival: RivalBlock | None, reason: str) -> None:
        if rival is not None and not self.problem and self._stop_voting_for(rival):
            # A replica that cannot vote yet is not suspended, and its restart check may end at any moment.
            self.problem, self._replica.is_paused = reason, True
            self._proofs.put_nowait(rival)

    def _decode(self, body: bytes) -> HeaderMessage:
        message = codec.decode(body, HeaderMessage, LIMITS[Kind.HEADER])
        if message.header.chain_id != self._executor.context.chain_id:
            raise PeerFault("the header belongs to another network")
        return message

    def _verify(self, header: Header, certificate: CommitCertificate) -> RivalBlock | None:
        """Verify a rival's certificate, or return None if this chain has never had its validator set."""
        try:
            validators = self._executor.store.validators(header.validators_hash)
        except InvariantBroken:
            return None
        check_certified(header, certificate, validators)
        signers = [validators.keys[seal.validator] for seal in certificate.seals]
        return RivalBlock(header, certified_in(certificate), signers)

    def _note_common(self, peer: bytes, height: int) -> None:
        if height >= self._rival_heights.get(peer, 0):
            self._rival_heights.pop(peer, None)
            self._common_heights.pop(peer, None)

    async def _request(self, peer: bytes, height: int) -> None:
        self._comparisons[peer].requested_height = height
        request = await asyncio.to_thread(self._own_header, height, is_request=True)
        self._sender.send(peer, Kind.HEADER, codec.encode(request), Lane.VOTES)

    async def _send_ancestry(self, peer: bytes, ancestor: Header) -> None:
        if ancestry := await asyncio.to_thread(self._ancestry_of, ancestor):
            self._sender.send(peer, Kind.ANCESTRY, codec.encode(ancestry), Lane.VOTES)

    def _ancestry_of(self, ancestor: Header) -> Ancestry | None:
        """Prove a block with the last one that its validators have signed, whose certificate pruning keeps."""
        store = self._executor.store
        tip_height = store.tip.height
        height = min(store.set_changes(ancestor.height, tip_height), default=tip_height)
        descendant = self._own_header(height, is_request=False)
        if descendant.certificate is None or height <= ancestor.height:
            return None
        proof = store.history_proof(ancestor.height, height)
        return Ancestry(descendant.header, descendant.certificate, ancestor.hash, proof)

    def _own_header(self, height: int, *, is_request: bool) -> HeaderMessage:
        store, certificate = self._executor.store, None
        with contextlib.suppress(Refused):  # Pruning keeps every header, but not every certificate.
            certificate = store.certificate(height)
        return HeaderMessage(store.header(height), certificate, is_request)

    def _alarm(self, peer: bytes) -> str:
        return (
            f"{self._name(peer)} has another chain, with a different block {self._rival_heights[peer]}: "
            'tell its operator, and see "Two chains" in the runbook'
        )

    def _name(self, peer: bytes) -> str:
        return self._names().get(peer) or f"node {peer.hex()[:KEY_PREFIX_CHARS]}"
