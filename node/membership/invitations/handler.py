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
from consilium.config.sections.node import PEERS_MAX
from consilium.contracts.network import operators
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.membership.genesis.ceremony import add_peers
from consilium.node.membership.invitations.invitee_store import Arrival, Ending, InvitationStore, Visitor
from consilium.node.membership.invitations.progress import Ledger, Progress, describe_progress, progress
from consilium.p2p.invitees import INVITEES_MAX, Attend
from consilium.runtime.clock import monotonic_s, wall_ns
from consilium.runtime.files import exists
from consilium.runtime.jobs import Periodic

CHECK_INTERVAL_S: Final = 1.0
ANSWER_S: Final = 6.0
"""How long a request waits for its proposal to be committed before the current progress is returned."""
RETRY_DELAY_S: Final = 30.0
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
        self._store = InvitationStore(config.folder)
        self._read_ns = 0
        self._invitees: dict[bytes, Visitor] = {}
        self._rejections: dict[bytes, tuple[str, float]] = {}
        """Each invitee's last ledger error code and monotonic retry time."""
        self._progress_by_key: dict[bytes, Progress] = {}
        """Each invitee's last known progress."""
        self._lock = asyncio.Lock()

    def job(self) -> Periodic:
        """Declare the job that checks the invitations."""
        return Periodic("invitation handler", CHECK_INTERVAL_S, self.check, wait_first=False)

    async def check(self) -> None:
        """Load new invitations, and advance those whose invitees have connected."""
        await self._load_invitations()
        for invitee in list(self._invitees.values()):
            if invitee.arrival is not None and not invitee.ending:
                await self._advance(invitee)

    def status(self) -> list[dict[str, Any]]:
        """Return the open invitations and their progress, for `NodeApi.status`."""
        open_invitations = []
        for key, invitee in self._invitees.items():
            if not invitee.ending:
                last_progress = self._progress_by_key.get(key, Progress("invited"))
                problem = self._rejections.get(key, ("",))[0]
                if problem and last_progress.stage == "proposing":
                    last_progress = msgspec.structs.replace(last_progress, detail=problem)
                open_invitations.append(
                    {
                        "name": invitee.name,
                        "arrived": invitee.arrival is not None,
                        "problem": problem,
                        "proposal": last_progress.proposal.hex() if last_progress.proposal else "",
                        "reason": describe_progress(last_progress),
                    }
                )
        return open_invitations

    async def attend(self, key: bytes, request_body: bytes) -> bytes:
        """Accept an invitee's card and return its progress."""
        try:
            if len(request_body) > ARRIVAL_BYTES_MAX:
                raise Refused("codec.malformed", f"{len(request_body)} bytes")
            try:
                arrival = decode_json(request_body, Arrival)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
                raise Refused("codec.malformed", str(error)) from None
            invitee = await asyncio.to_thread(self._store.arrive, key, arrival, self._chain_id)
            with suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    await self._advance(invitee)
            current_progress, _ = await self._progress(invitee)
            response = Answer(current_progress)
        except Refused as refusal:
            response = Answer(code=refusal.code, detail=refusal.detail)
        return encode_json(response)

    async def _load_invitations(self) -> None:
        changed_ns = await asyncio.to_thread(self._store.changed_ns)
        if changed_ns == self._read_ns:
            return
        is_settled = wall_ns() - changed_ns > SETTLED_NS
        self._invitees = {
            bytes(invitee.key): invitee for invitee in await asyncio.to_thread(self._store.visitors)
        }
        # Also accept closed invitations, if there is space, so that their invitees learn the outcome.
        ranked_invitees = sorted(
            self._invitees.values(), key=lambda invitee: (bool(invitee.ending), -invitee.ends_ms)
        )
        self._expect([bytes(invitee.key) for invitee in ranked_invitees[:INVITEES_MAX]], self.attend)
        self._read_ns = changed_ns if is_settled else 0

    async def _advance(self, invitee: Visitor) -> None:
        async with self._lock:
            await self._add_as_peer(invitee)
            current_progress, next_operation = await self._progress(invitee)
            self._progress_by_key[bytes(invitee.key)] = current_progress
            if next_operation is not None and self._submitter is not None and self._is_retry_due(invitee):
                code = await self._submitter.submit(next_operation)
                previous_code, _ = self._rejections.pop(bytes(invitee.key), ("", 0.0))
                is_new_problem = code not in ("ok", "governance.proposal_taken", previous_code)
                log = _log.warning if is_new_problem else _log.info
                log("inviting.proposed", name=invitee.name, code=code)
                if code == operators.APPROVAL_NEEDED and previous_code != code:
                    code = await self._request_approval(self._submitter, next_operation)
                if code not in ("ok", "governance.proposal_taken"):
                    self._rejections[bytes(invitee.key)] = code, monotonic_s() + RETRY_DELAY_S
            elif (
                next_operation is None
            ):  # The operators or the holder of the key for voting may have proposed it.
                self._rejections.pop(bytes(invitee.key), None)
            if current_progress.is_over:
                _log.info(
                    "inviting.over",
                    name=invitee.name,
                    stage=current_progress.stage,
                    detail=current_progress.detail,
                )
                ending: Ending = "refused" if current_progress.stage == "refused" else "joined"
                await asyncio.to_thread(self._store.end, invitee.key, ending)

    @staticmethod
    async def _request_approval(submitter: OperationSubmitter, proposal: Operation) -> str:
        """Ask the institution's operators to approve a proposal, and return the code that the invitation reports."""
        code = await submitter.submit(operators.approval_request(proposal))
        return operators.APPROVAL_NEEDED if code == "ok" else code

    async def _add_as_peer(self, invitee: Visitor) -> None:
        """Add the invitee's node as a peer, under the name in its invitation."""
        if invitee.arrival is None:
            return
        card = invitee.arrival.card
        peer = Peer(Hex32(card.node_key), card.address, invitee.name)
        if await asyncio.to_thread(_save_peer, self._config, peer):
            self._config = await self._reload()

    def _is_retry_due(self, invitee: Visitor) -> bool:
        _, retry_at_s = self._rejections.get(bytes(invitee.key), ("", 0.0))
        return monotonic_s() >= retry_at_s

    async def _progress(self, invitee: Visitor) -> tuple[Progress, Any]:
        current_progress, next_operation = await asyncio.to_thread(lambda: progress(invitee, self._ledger()))
        rejection = self._rejections.get(bytes(invitee.key))
        if next_operation is not None and self._submitter is None:
            rejection = "config.missing", 0.0
        return (
            msgspec.structs.replace(current_progress, detail=rejection[0])
            if next_operation and rejection
            else current_progress
        ), next_operation


def _save_peer(config: Config, peer: Peer) -> bool:
    """Add an invitee's address to the peers file.

    Return False if it is already there or the operator configured another.
    """
    configured_peer = next(
        (other_peer for other_peer in config.p2p.peers if other_peer.key == peer.key), None
    )
    if configured_peer is not None and configured_peer.address == peer.address:
        return False
    saved_peers = read_peers(config.peers_path) if exists(config.peers_path) else []
    if (configured_peer is not None and configured_peer not in saved_peers) or len(
        config.p2p.peers
    ) >= PEERS_MAX:
        return False
    add_peers(config, [peer])
    return True
