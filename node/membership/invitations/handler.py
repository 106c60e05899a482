"""The inviting node's side: accept invitees by their one-time keys, receive their cards, and propose their admission.

Invitations are stored in files (`invitee_store`), so a running node picks up new ones without a restart. The next
step always follows from the files and the ledger, so a crash loses nothing.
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
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.membership.genesis.ceremony import add_peers
from consilium.node.membership.invitations.invitee_store import Arrival, Ending, InvitationStore, Visitor
from consilium.node.membership.invitations.progress import Ledger, Progress, describe_progress, progress
from consilium.p2p.invitees import VISITORS_MAX, Attend
from consilium.runtime.clock import monotonic_s, wall_ns
from consilium.runtime.periodic import periodically

LOOK_S: Final = 1.0
ANSWER_S: Final = 6.0
"""How long a request waits for its proposal to be committed before the current progress is returned."""
AGAIN_S: Final = 30.0
"""The delay before retrying a rejected proposal. An earlier proposal may have closed by then."""
SETTLED_NS: Final = 1_000_000_000
"""File timestamps are coarse, so a file changed within this time may change again with the same timestamp."""
ARRIVAL_BYTES_MAX: Final = 16 * 1024

_log = structlog.get_logger("consilium.inviting")


class Answer(msgspec.Struct, frozen=True):
    """The response to an invitee: its progress, or an error code and detail."""

    progress: Progress | None = None
    code: str = ""
    detail: str = ""


class InvitationHandler:
    """A background task that handles invitations.

    `expect` tells the mesh which keys to accept, `ledger` is called in a thread, and `reload` reloads the peer
    addresses.
    """

    def __init__(
        self,
        *,
        config: Config,
        chain_id: bytes,
        ledger: Callable[[], Ledger],
        submitter: OperationSubmitter | None,
        expect: Callable[[Collection[bytes], Attend], None],
        reload: Callable[[], Awaitable[Config]],
    ) -> None:
        self._config = config
        self._chain_id = chain_id
        self._ledger = ledger
        self._submitter = submitter
        self._expect = expect
        self._reload = reload
        self._book = InvitationStore(config.folder)
        self._read_ns = 0
        self._visitors: dict[bytes, Visitor] = {}
        self._refused: dict[bytes, tuple[str, float]] = {}
        """Each invitee's last ledger error code and monotonic retry time."""
        self._told: dict[bytes, Progress] = {}
        """Each invitee's last known progress."""
        self._one_at_a_time = asyncio.Lock()

    async def run(self) -> None:
        """Check periodically until cancelled."""
        await periodically(LOOK_S, self.look)

    async def look(self) -> None:
        """Load new invitations, and advance those whose invitees have connected."""
        await self._read()
        for visitor in list(self._visitors.values()):
            if visitor.arrival is not None and not visitor.ending:
                await self._see_to(visitor)

    def status(self) -> list[dict[str, Any]]:
        """Return the open invitations and their progress, for `NodeApi.status`."""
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
                        "reason": describe_progress(told),
                    }
                )
        return found

    async def attend(self, key: bytes, said: bytes) -> bytes:
        """Accept an invitee's card and return its progress."""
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
        # Also accept closed invitations, if there is space, so that their invitees learn the outcome.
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
        """Add the invitee's node as a peer, under the name in its invitation."""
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
    """Add an invitee's address to the peers file.

    Return False if it is already there or the operator configured another.
    """
    known = next((one for one in config.p2p.peers if one.key == peer.key), None)
    if known is not None and known.address == peer.address:
        return False
    written = read_peers(config.peers_path) if config.peers_path.exists() else []
    if (known is not None and known not in written) or len(config.p2p.peers) >= PEERS_MAX:
        return False
    add_peers(config, [peer])
    return True
