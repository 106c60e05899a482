"""Decide which nodes may use a test network's clock (`runtime.clock`), and advance block time to match it.

The clock is a file in the cluster's folder. It is passed only to nodes that run on loopback.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from nacl.utils import random

from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.key_choice import transaction_key
from consilium.config.loader import Config
from consilium.config.sections.values import host_and_port
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import sign_transaction
from consilium.runtime.clock import CLOCK_VARIABLE, ForwardClock, named_clock
from consilium.runtime.net.listener import is_loopback
from consilium.runtime.retry import Retry

CLOCK_FILE: Final = "clock.json"
TIP_POLL: Final = Retry(first_s=0.05, max_s=0.2)
"""The nodes are separate processes, so their progress must be polled."""


def node_clock(
    config: Config, chain_id: bytes, environment: Mapping[str, str] = os.environ
) -> ForwardClock | None:
    """Return the test clock that the environment selects, or None.

    Raises `Refused` (`clock.*`) if the node must not use it.
    """
    clock = named_clock(chain_id, environment)
    if clock is None:
        return None
    if not on_loopback(config):
        raise Refused("clock.real_network", f"{CLOCK_VARIABLE}={environment[CLOCK_VARIABLE]}")
    return clock


def on_loopback(config: Config) -> bool:
    """Return whether a node and all its configured peers use loopback addresses."""
    hosts = [config.p2p.host, *(host_and_port(peer.address)[0] for peer in config.p2p.peers)]
    return all(is_loopback(host) for host in hosts)


def clock_environment(
    folder: Path, config: Config, environment: Mapping[str, str] = os.environ
) -> dict[str, str]:
    """Return the environment for a cluster's node, with the test clock only if the node is on loopback."""
    other_variables = {name: value for name, value in environment.items() if name != CLOCK_VARIABLE}
    return (
        other_variables | {CLOCK_VARIABLE: str((folder / CLOCK_FILE).resolve())}
        if on_loopback(config)
        else other_variables
    )


async def reach(sessions: Sequence[Session], time_ms: int) -> None:
    """Wait until every node has a block at or after this time. The caller must set a timeout.

    An idle network makes a block only at its next heartbeat. To trigger one immediately, this submits a transaction
    that will have expired by then and so has no effect.
    """
    triggered_tip_ms = -1
    async for _ in TIP_POLL.schedule():
        tip_times_ms = [await session.tip_ms() for session in sessions]
        if all(tip_ms >= time_ms for tip_ms in tip_times_ms):
            return
        if time_ms > tip_times_ms[0] > triggered_tip_ms:
            triggered_tip_ms = tip_times_ms[0]
            with contextlib.suppress(Refused):  # the next block already exists, so poll again
                await _trigger_block(sessions[0], triggered_tip_ms)


async def _trigger_block(session: Session, tip_ms: int) -> None:
    dummy_enrolment = records.enrolment(session, "application", Wallet.create("application", "application"))
    transaction = sign_transaction(
        transaction_key(session.wallet, [dummy_enrolment]),
        chain_id=session.chain_id,
        sender=session.identity,
        nonce=random(ID_BYTES),
        valid_until=tip_ms + 1,
        operations=[dummy_enrolment],
    )
    await session.rpc.submit([transaction.raw])
