"""The inviting node's part: lets newcomers in with their one-time keys, takes their cards, and proposes them.

Invitations lie in files (`visitors_book`), so that one is known a moment after it was given out, without a restart, and
nothing is forgotten by a node that ends at any point: what is to be done next follows from the files and the ledger.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Any, Final

import msgspec
import structlog

from consilium.client.rpc.values import Hex32, decode_json, encode_json
from consilium.config.loader import Config, Peer, read_peers
from consilium.config.sections import PEERS_MAX
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis.ceremony import add_peers
from consilium.node.membership.invitations.invitee_store import Arrival, Ending, Visitor, VisitorsBook
from consilium.node.membership.invitations.progress import Ledger, Progress, progress, words
from consilium.node.mempool.submitter import Submits
from consilium.p2p.visitors import VISITORS_MAX, Attend
from consilium.runtime.clock import monotonic_s, wall_ns

LOOK_S: Final = 1.0
ANSWER_S: Final = 6.0
"""So long a newcomer waits for its proposal to be decided on, before it hears how far it is."""
AGAIN_S: Final = 30.0
"""What the ledger refused is proposed again after so long: an earlier proposal may have made room."""
SETTLED_NS: Final = 1_000_000_000
"""Clocks of file systems are coarse: what changed less than so long ago may change again and show the same time."""
ARRIVAL_BYTES_MAX: Final = 16 * 1024

_log = structlog.get_logger("consilium.inviting")


class Answer(msgspec.Struct, frozen=True):
    """What a newcomer hears: how far it is, or the code of the refusal, with its detail."""

    progress: Progress | None = None
    code: str = ""
    detail: str = ""


class Reception:
    """See the module. `run` is a task of the node. `expect` tells the mesh which keys to let in, `ledger` is called in
    a thread, and `reload` has the node take the addresses that were added to its files."""

    def __init__(
        self,
        *,
        config: Config,
        chain_id: bytes,
        ledger: Callable[[], Ledger],
        submitter: Submits | None,
        expect: Callable[[Collection[bytes], Attend], None],
        reload: Callable[[], Awaitable[Config]],
    ) -> None:
        self._config = config
        self._chain_id = chain_id
        self._ledger = ledger
        self._submitter = submitter
        self._expect = expect
        self._reload = reload
        self._book = VisitorsBook(config.folder)
        self._read_ns = 0
        self._visitors: dict[bytes, Visitor] = {}
        self._refused: dict[bytes, tuple[str, float]] = {}
        """The code of the last refusal by the ledger, and when to propose again (monotonic seconds)."""
        self._told: dict[bytes, Progress] = {}
        """How far each newcomer was when it was last seen to."""
        self._one_at_a_time = asyncio.Lock()

    async def run(self) -> None:
        """Look again and again, until cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S)

    async def look(self) -> None:
        """Find new invitations, and see to those whose newcomers have come."""
        await self._read()
        for visitor in list(self._visitors.values()):
            if visitor.arrival is not None and not visitor.ending:
                await self._see_to(visitor)

    def status(self) -> list[dict[str, Any]]:
        """Invitations that are open, for `NodeApi.status`, each with how far it is."""
        found = []
        for key, visitor in self._visitors.items():
            if not visitor.ending:
                told = self._told.get(key, Progress("invited"))
                found.append(
                    {
                        "name": visitor.name,
                        "arrived": visitor.arrival is not None,
                        "problem": self._refused.get(key, ("",))[0],
                        "proposal": told.proposal.hex() if told.proposal else "",
                        "reason": words(told),
                    }
                )
        return found

    async def attend(self, key: bytes, said: bytes) -> bytes:
        """Take a newcomer's card, and answer how far it is."""
        try:
            if len(said) > ARRIVAL_BYTES_MAX:
                raise Refused("codec.malformed", f"{len(said)} bytes")
            try:
                arrival = decode_json(said, Arrival)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
                raise Refused("codec.malformed", str(error)) from None
            visitor = await asyncio.to_thread(self._book.arrive, key, arrival, self._chain_id)
            with suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    await self._see_to(visitor)
            told, _ = await self._progress(visitor)
            answer = Answer(told)
        except Refused as refusal:
            answer = Answer(code=refusal.code, detail=refusal.detail)
        return encode_json(answer)

    async def _read(self) -> None:
        changed_ns = await asyncio.to_thread(self._book.changed_ns)
        if changed_ns == self._read_ns:
            return
        is_settled = wall_ns() - changed_ns > SETTLED_NS
        self._visitors = {bytes(one.key): one for one in await asyncio.to_thread(self._book.visitors)}
        # Those that are over are let in to hear so, as far as there is room.
        known = sorted(self._visitors.values(), key=lambda one: (bool(one.ending), -one.ends_ms))
        self._expect([bytes(one.key) for one in known[:VISITORS_MAX]], self.attend)
        self._read_ns = changed_ns if is_settled else 0

    async def _see_to(self, visitor: Visitor) -> None:
        async with self._one_at_a_time:
            await self._let_in(visitor)
            told, wanted = await self._progress(visitor)
            self._told[bytes(visitor.key)] = told
            if wanted is not None and self._submitter is not None and self._is_time(visitor):
                code = await self._submitter.submit(wanted)
                _log.info("inviting.proposed", name=visitor.name, code=code)
                self._refused.pop(bytes(visitor.key), None)
                if code not in ("ok", "governance.proposal_taken"):
                    self._refused[bytes(visitor.key)] = code, monotonic_s() + AGAIN_S
            if told.is_over:
                _log.info("inviting.over", name=visitor.name, stage=told.stage, detail=told.detail)
                ending: Ending = "refused" if told.stage == "refused" else "joined"
                await asyncio.to_thread(self._book.end, visitor.key, ending)

    async def _let_in(self, visitor: Visitor) -> None:
        """Know the newcomer's node from now on, under the name that this institution gave it."""
        if visitor.arrival is None:
            return
        card = visitor.arrival.card
        peer = Peer(Hex32(card.node_key), card.address, visitor.name)
        if await asyncio.to_thread(_write_down, self._config, peer):
            self._config = await self._reload()

    def _is_time(self, visitor: Visitor) -> bool:
        _, again_s = self._refused.get(bytes(visitor.key), ("", 0.0))
        return monotonic_s() >= again_s

    async def _progress(self, visitor: Visitor) -> tuple[Progress, Any]:
        told, wanted = await asyncio.to_thread(lambda: progress(visitor, self._ledger()))
        hindered = self._refused.get(bytes(visitor.key))
        if wanted is not None and self._submitter is None:
            hindered = "config.missing", 0.0
        return (msgspec.structs.replace(told, detail=hindered[0]) if wanted and hindered else told), wanted


def _write_down(config: Config, peer: Peer) -> bool:
    """Put a newcomer's address into the peers file. False where it is known, or where the operator's own configuration
    has another: that one stands."""
    known = next((one for one in config.p2p.peers if one.key == peer.key), None)
    if known is not None and known.address == peer.address:
        return False
    written = read_peers(config.peers_path) if config.peers_path.exists() else []
    if (known is not None and known not in written) or len(config.p2p.peers) >= PEERS_MAX:
        return False
    add_peers(config, [peer])
    return True
