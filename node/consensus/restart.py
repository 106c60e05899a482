"""Run the restart check at every start, and answer other validators' checks.

`consensus.restart` defines the rule. This module polls validators, verifies their responses in threads, and gives
the replica its voting floor once a quorum has responded. Until then, the node behaves like an observer. Answering
needs no vote log, so nodes that start together can answer each other.

A validator that lost its vote log reports this on the ledger. That produces the two blocks that it must wait for,
even on an idle chain, and makes such losses visible.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable
from typing import Any, Final

import structlog

from consilium.consensus.generations import certified_in, generation_of
from consilium.consensus.promise import Promise, no_promise
from consilium.consensus.replica import Replica
from consilium.consensus.restart import (
    REQUEST_BYTES_MAX,
    SHOWN_HEIGHTS,
    STATUS_BYTES_MAX,
    Answer,
    Memory,
    Said,
    Status,
    StatusRequest,
    Verdict,
    covers,
    judge,
    latest,
    said_in,
    said_in_prepared,
    said_in_seals,
    verify_status,
)
from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.decided_blocks import nothing_held
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.inbox import Inbox
from consilium.node.consensus.ports import (
    BlockSynchroniser,
    InstitutionSubmitter,
    MeshSender,
    VoteLogPersister,
)
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.storage.chain import ChainStore

KINDS: Final = (Kind.STATUS_REQUEST, Kind.STATUS)

ASK_EVERY_S: Final = 0.25
GRACE_S: Final = 0.5
"""Extra time for connected validators to respond after a quorum has, in case only one of them saw a vote.

Safety depends only on the quorum.
"""
RETURN_PAUSE_S: Final = 1.0
NONCE_BYTES: Final = 16
ANSWER_EVERY_S: Final = 0.05
"""A peer is answered at most so often."""

_log = structlog.get_logger("consilium.restart")


class Restart:
    """Runs the restart check.

    A non-validator only answers other nodes. `submitter`, if the node has a wallet, reports a lost vote log on the
    ledger.
    """

    def __init__(
        self,
        *,
        key: bytes,
        validates: bool,
        promise: Promise | None,
        executor: Executor,
        replica: Replica,
        outlet: MeshSender,
        inbox: Inbox,
        synchroniser: BlockSynchroniser,
        keeper: VoteLogPersister,
        submitter: InstitutionSubmitter | None,
    ) -> None:
        self._key = key
        self._validates = validates
        self._promise = promise
        self._executor = executor
        self._replica = replica
        self._outlet = outlet
        self._inbox = inbox
        self._synchroniser = synchroniser
        self._keeper = keeper
        self._submitter = submitter
        self._nonce = secrets.token_bytes(NONCE_BYTES)
        self._answers: dict[bytes, Answer] = {}
        self._heard = asyncio.Event()
        self._patient_until_s: float | None = None
        self._founding: Verdict | None = None
        self._answered_at: dict[bytes, float] = {}
        self.verdict: Verdict | None = None
        """The result of the check, or None while it is running."""

    def status(self) -> dict[str, Any]:
        """Return whether this validator votes and the condition of its vote log at startup, for `NodeApi.status`."""
        verdict = self.verdict
        return {
            "memory": None if verdict is None else verdict.memory.value,
            "from_height": None if verdict is None else verdict.floor,
            "silent": self.silent,
        }

    @property
    def silent(self) -> str:
        """A message that explains why this validator is not voting.

        It is empty if the node votes or is not a validator.
        """
        context = self._executor.context
        if not self._validates or self._key not in context.validators:
            return ""
        if self.verdict is None:
            needed = context.validators.quorum
            counted = sum(answer.remembers for answer in self._answers.values())
            return (
                f"just started: {counted} of {needed} validators with an intact vote log, including this "
                "one, have answered"
            )
        if context.height < self.verdict.floor:
            return (
                f"its vote log was {self.verdict.memory.value}: it votes from height {self.verdict.floor} on"
            )
        return ""

    @property
    def remembers(self) -> bool:
        """Whether this validator has a vote log and its chain has reached that log's height."""
        return self._remembers(self._executor.store.tip.height)

    @property
    def trusts_vote_log(self) -> bool:
        """Whether this validator `remembers`, and no peer has reported a vote that its log lacks."""
        said = [one for answer in self._answers.values() for one in answer.said]
        return self.remembers and (
            self.verdict is not None or all(covers(self._promise, one) for one in said)
        )

    async def run(self) -> None:
        """Run the restart check and get the validator voting again, then idle until cancelled."""
        if self._validates:
            await self._compare()
        await asyncio.Event().wait()

    async def _compare(self) -> None:
        while (verdict := await self._judge()) is None or self._may_hear_more():
            self._heard.clear()
            self._ask()
            try:
                async with asyncio.timeout(ASK_EVERY_S):
                    await self._heard.wait()
            except TimeoutError:
                pass
        self.verdict = verdict
        _log.info("restart.memory", memory=verdict.memory.value, floor=verdict.floor, top=verdict.top)
        if self._promise is None:
            # Write an empty vote log entry now. Otherwise a validator that never got to vote would look as if it
            # had lost its disk at the next start, and would abstain.
            empty = no_promise(verdict.floor, self._executor.context.generation)
            await asyncio.to_thread(self._keeper.keep, empty, nothing_held)
        self._inbox.vote_from(verdict.floor)
        if self._submitter is not None and verdict.memory in (Memory.STALE, Memory.LOST):
            await self._end_silence(verdict, self._submitter)

    # Asking

    def _ask(self) -> None:
        body = codec.encode(StatusRequest(self._nonce))
        for peer in self._unheard(forgetful=True):
            self._outlet.send(peer, Kind.STATUS_REQUEST, body, Lane.VOTES)

    def _unheard(self, *, forgetful: bool = False) -> list[bytes]:
        """Return the connected validators that have not responded.

        With `forgetful`, include those whose response did not count, because they may have recovered.
        """
        asked = dict.fromkeys(
            key for validators in self._executor.coming_validators() for key in validators.keys
        )
        connected = self._outlet.connected()
        unheard = []
        for peer in asked:
            answer = self._answers.get(peer)
            if peer in connected and (answer is None or (forgetful and not answer.remembers)):
                unheard.append(peer)
        return unheard

    def _may_hear_more(self) -> bool:
        """Return whether to wait briefly for more responses after reaching a quorum."""
        now_s = asyncio.get_running_loop().time()
        if self._patient_until_s is None:
            self._patient_until_s = now_s + GRACE_S
        return now_s < self._patient_until_s and bool(self._unheard())

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        if kind == Kind.STATUS:
            await self._take(peer, body)
        else:
            await self._answer(peer, body)

    async def _take(self, peer: bytes, body: bytes) -> None:
        status = codec.decode(body, Status, STATUS_BYTES_MAX)
        if status.nonce != self._nonce or self.verdict is not None:
            return
        context = self._executor.context
        if not context.admits(status.header.height, certified_in(status.certificate)):
            return  # A recovery discarded the peer's tip.
        answer = await asyncio.to_thread(verify_status, status, self._key, context.chain_id, self._believed())
        self._synchroniser.hint(peer, status.header.height)
        if answer is not None:
            answer = Answer(answer.tip, self._current_votes(answer.said), answer.remembers)
            self._answers[peer] = answer.after(self._answers.get(peer))
            self._heard.set()

    async def _judge(self) -> Verdict | None:
        status = await asyncio.to_thread(self._status, self._nonce, self._key, [])
        # The requester always counts itself, because the safety argument treats it as one of the faulty nodes.
        self._answers[self._key] = Answer(status.header.height, self._current_votes(status.said))
        verdict = judge(self._promise, self._answers, self._executor.coming_validators())
        if any(answer.said for answer in self._answers.values()):
            return verdict
        # A quorum that knew no block and no vote from this validator is conclusive. Blocks decided during the grace
        # period say nothing about its vote log.
        if verdict is not None and verdict.memory is Memory.FOUNDING:
            self._founding = verdict
        return self._founding or verdict

    def _current_votes(self, said: Iterable[Said]) -> tuple[Said, ...]:
        """Drop the votes of generations that a recovery has ended."""
        return tuple(one for one in said if generation_of(one.view) >= self._executor.context.generation)

    def _believed(self) -> tuple[ValidatorSet, ...]:
        """Return the validator sets that can certify a peer's tip: the upcoming sets and the one that signed the local
        tip. If the set changes at the next height, no tip is signed by the new set, and the chain may be unable to
        continue without this node.
        """
        store = self._executor.store
        return (
            *self._executor.coming_validators(),
            store.validators(store.header(store.tip.height).validators_hash),
        )

    async def _end_silence(self, verdict: Verdict, submitter: InstitutionSubmitter) -> None:
        returned = operation("governance.returned", ballot.Returned(self._key))
        while (context := self._executor.context).height < verdict.floor:
            if context.height > verdict.top and self._key in context.validators:
                code = await submitter.submit(returned)
                _log.info("restart.returned", code=code, floor=verdict.floor)
            await asyncio.sleep(RETURN_PAUSE_S)

    # Answering

    async def _answer(self, peer: bytes, body: bytes) -> None:
        """Show a peer this node's tip and what it knows of the peer's votes. Raises Refused for bad bytes."""
        request = codec.decode(body, StatusRequest, REQUEST_BYTES_MAX)
        now_s = asyncio.get_running_loop().time()
        if now_s < self._answered_at.get(peer, -ANSWER_EVERY_S) + ANSWER_EVERY_S:
            return
        self._answered_at[peer] = now_s
        heard = [said_in(message) for message in self._replica.heard_from(peer)]
        status = await asyncio.to_thread(self._status, request.nonce, peer, heard)
        self._outlet.send(peer, Kind.STATUS, codec.encode(status), Lane.VOTES)

    def _status(self, nonce: bytes, of: bytes, heard: list[Said]) -> Status:
        """Build a status with the tip and the votes of `of` from received messages, the vote log and recent
        certificates.
        """
        store = self._executor.store
        height = store.tip.height
        said = list(heard)
        if self._promise is not None and self._promise.votes.prepared is not None:
            place = self._place(store, of, self._promise.height)
            said += said_in_prepared(self._promise.votes.prepared, self._promise.height, place)
        for shown in range(max(1, height - SHOWN_HEIGHTS + 1), height + 1):
            try:
                certificate = store.certificate(shown)
            except Refused:  # pruned meanwhile
                continue
            if certificate is not None:
                said += said_in_seals(certificate, self._place(store, of, shown))
        remembers = self._remembers(height)
        return Status(nonce, store.header(height), store.certificate(height), remembers, latest(said))

    def _remembers(self, tip: int) -> bool:
        """Return whether this node's vote log is reliable and its chain has reached that log's height."""
        if self.verdict is not None and self.verdict.memory is not Memory.INTACT:
            return tip + 1 >= self.verdict.floor
        return self._promise is not None and tip + 1 >= self._promise.height

    def _place(self, store: ChainStore, key: bytes, height: int) -> int | None:
        """The index of a validator at a height whose set this chain names."""
        if height <= store.tip.height:
            return store.validators(store.header(height).validators_hash).index(key)
        validators = self._executor.validators_at(height)
        return None if validators is None else validators.index(key)
