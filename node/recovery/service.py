"""The operator's interface to a recovery: handle their requests, report the status, and suspend the release
of records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import structlog

from consilium.consensus.recovery import Recovery
from consilium.consensus.restart import could_decide_without
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.executor import Executor
from consilium.node.recovery import requests
from consilium.node.recovery.coordinator import RecoveryCoordinator
from consilium.runtime.jobs import Periodic

REQUESTS_EVERY_S: Final = 1.0
KEY_PREFIX_CHARS: Final = 16

_log = structlog.get_logger("consilium.recovery")


class RecoveryService:
    """Connects a coordinator to the node's operator.

    `names` has the nodes' names by key, and `peer_tips` returns the height that each connected peer claims.
    `silent_peers` returns the known nodes that claim none, and `unknown_caller` the host of an unknown node that is
    trying to connect.
    """

    def __init__(
        self,
        coordinator: RecoveryCoordinator,
        executor: Executor,
        *,
        key: bytes,
        data_dir: Path,
        names: Callable[[], Mapping[bytes, str]],
        peer_tips: Callable[[], Mapping[bytes, int]],
        silent_peers: Callable[[], Iterable[bytes]] = tuple,
        unknown_caller: Callable[[], str] = str,
    ) -> None:
        self._coordinator = coordinator
        self._executor = executor
        self._key = key
        self._data_dir = data_dir
        self._names = names
        self._peer_tips = peer_tips
        self._silent_peers = silent_peers
        self._unknown_caller = unknown_caller
        self._last_refusal: dict[str, str] | None = None

    def job(self) -> Periodic:
        """Declare the job that carries out the operator's requests."""
        return Periodic("recovery requests", REQUESTS_EVERY_S, self._take_request)

    async def _take_request(self) -> None:
        request = await asyncio.to_thread(requests.take, self._data_dir)
        if request is not None:
            try:
                await self.execute(request)
            except Refused as refusal:
                _log.warning("recovery.refused", reason=refusal.detail)
                self._last_refusal = {"id": request.id, "reason": refusal.detail}

    async def execute(self, request: requests.Request) -> None:
        """Carry out a request. Raises Refused `recovery.refused`."""
        if request.generation != self._executor.context.generation:
            raise Refused("recovery.refused", "another recovery has been completed since the request")
        if request.action == "confirm":
            await self._coordinator.confirm()
        else:
            await self._coordinator.approve(request.block_hash, distrust_vote_log=request.distrust_vote_log)

    def hold(self) -> str:
        """Return why the custodian must release nothing, or an empty string. Any thread may call this."""
        unconfirmed_recoveries = self._coordinator.unconfirmed
        if unconfirmed_recoveries:
            since_ms = min(recovery.plan.time_ms for recovery in unconfirmed_recoveries)
            until_ms = max(recovery.plan.generation for recovery in unconfirmed_recoveries) * 1000
            return (
                f"a recovery may have lost blocks from {_utc(since_ms)} to {_utc(until_ms)}: no record is released "
                "until the operators confirm that they have entered that period's revocations and erasures again"
            )
        if self._coordinator.lacks_certificate:
            return "the network was recovered, and this node is waiting for a peer to send the certificate"
        return ""

    def status(self) -> dict[str, Any]:
        """Return the `recovery` section of `NodeApi.status`. Validators and peers are listed by name."""
        context, notices = self._executor.context, self._coordinator.notices
        heights_by_peer = self._peer_tips()
        state = self._coordinator.state
        pending_plan = None if state.pending is None else state.pending.plan
        plans_by_key = {
            key: notice.pending.plan for key, notice in notices.items() if notice.pending is not None
        }
        lost_log_keys = [key for key, notice in notices.items() if not notice.remembers]
        connected_keys = [
            key for key in context.validators.keys if key in heights_by_peer or key == self._key
        ]
        # A peer's notice can arrive before its certificate, and would then suggest that no recovery was needed.
        own_notice = None if state.recoveries else notices.get(self._key)
        heard_keys = [
            key for key, notice in notices.items() if not own_notice or notice.digest == own_notice.digest
        ]
        intact_keys = [key for key, notice in notices.items() if notice.remembers]
        may_have_grown = self._coordinator.is_halted and could_decide_without(intact_keys, context.validators)
        section = {
            "generation": context.generation,
            "halted": self._coordinator.is_halted,
            "lost_vote_logs": self._display_names(lost_log_keys),
            "absent": self._display_names(
                key for key in context.validators.keys if key not in connected_keys
            ),
            "unheard": self._display_names(key for key in connected_keys if key not in heard_keys),
            "ahead": self._display_names(
                key for key, peer_height in heights_by_peer.items() if peer_height > context.parent.height
            ),
            "may_have_grown": may_have_grown,
            "possible_validators": self._possible_validators() if may_have_grown else [],
            "approved_height": None if pending_plan is None else pending_plan.height,
            "approved_by": self._display_names(
                key for key, plan in plans_by_key.items() if plan == pending_plan
            ),
            "quorum": context.validators.quorum,
            "latest": self._describe(state.recoveries[-1]) if state.recoveries else None,
            "may_have_lost_blocks": any(recovery.may_have_lost_blocks for recovery in state.recoveries),
            "lost_after": [
                {"generation": recovery.plan.generation, "height": recovery.plan.height}
                for recovery in state.recoveries
                if recovery.may_have_lost_blocks
            ],
            "confirmation_due": self._coordinator.confirmation_due,
            "refused": self._last_refusal,
            "warning": self.hold(),
        }
        return {
            **section,
            "problem": _problem(section, self._coordinator.voters, self._display_names(plans_by_key)),
        }

    def _possible_validators(self) -> list[str]:
        """Return the unheard nodes that may have become validators in blocks which this node has lost."""
        validators = self._executor.context.validators
        names = self._display_names(key for key in self._silent_peers() if key not in validators)
        if 2 * len(names) <= validators.n:
            names = []  # The known validators are a quorum even with these nodes, which are usually observers.
        return [*names, host] if (host := self._unknown_caller()) else names

    def _describe(self, recovery: Recovery) -> dict[str, Any]:
        plan, confirmed_institutions = recovery.plan, recovery.confirmed_by
        validators = ValidatorSet(recovery.validators).validators
        keys_by_institution = {
            validator.institution: validator.key
            for validator in (*validators, *self._executor.context.validators.validators)
        }
        return {
            "height": plan.height,
            "block_hash": plan.block_hash.hex(),
            "from_ms": plan.time_ms,
            "until_ms": plan.generation * 1000,
            "may_have_lost_blocks": recovery.may_have_lost_blocks,
            "confirmed_by": self._display_names(
                keys_by_institution.get(institution, institution) for institution in confirmed_institutions
            ),
        }

    def _display_names(self, keys: Iterable[bytes]) -> list[str]:
        names = self._names()
        return sorted(names.get(key) or key.hex()[:KEY_PREFIX_CHARS] for key in keys)


def _problem(section: Mapping[str, Any], voter_count: int, approving_names: list[str]) -> str:
    """Return why the chain or this validator has stopped and what to do, or an empty string."""
    if section["approved_height"] is not None:
        return (
            f"waiting for approvals of a recovery from block {section['approved_height']}: "
            f"{len(section['approved_by'])} of {section['quorum']}; ask the other operators to run "
            "`consilium network recover DIR`"
        )
    if not section["halted"]:
        return ""
    if section["may_have_grown"] and section["ahead"]:
        return f"vote logs were lost, and this node needs the later blocks of {', '.join(section['ahead'])}"
    if section["possible_validators"]:
        return (
            f"vote logs were lost, and this node waits for {', '.join(section['possible_validators'])}, because they "
            "may be the current validators: start them, and add any missing cards with `consilium node join`"
        )
    causes = {
        "lost vote logs": section["lost_vote_logs"],
        "approving a recovery": approving_names,
        "not connected": section["absent"],
    }
    causes_text = "; ".join(f"{cause}: {', '.join(names)}" for cause, names in causes.items() if names)
    first_step = "start the other nodes, and if that is not enough, " if section["absent"] else ""
    if section["may_have_grown"]:
        first_step = (
            f"add the cards of any members that joined after this node's last block, or else {first_step}"
        )
    return (
        f"the chain has halted, because {voter_count} validators can vote and {section['quorum']} are "
        f"needed ({causes_text}): {first_step}every operator runs `consilium network recover DIR`"
    )


def _utc(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
