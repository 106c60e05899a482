"""Open the institution's wallet for a gateway, without racing other gateways to a PKCS#11 token."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from typing import Final

from consilium.cli.context.nodes import ask_passphrase
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

LOGIN_LOCK: Final = "token-login"
TURN_POLL: Final = Retry(first_s=0.05, max_s=0.5, within_s=120.0)
TURN_S_MAX: Final = 60.0
"""A gateway whose login hangs gives up its turn after this time, because its process would keep the lock for ever."""


def gateway_wallet(config: Config) -> InstitutionWallet:
    """Open the wallet. Gateways that share PostgreSQL log in to a token in turn, so each sees an earlier wrong PIN.

    Raises Refused `config.*`, `wallet.*` or `database.*`.
    """
    with _login_turn(config) if config.custodian.pkcs11_module and config.database.url else nullcontext():
        return InstitutionWallet.of(config, prompt=partial(ask_passphrase, config))


@contextmanager
def _login_turn(config: Config) -> Iterator[None]:
    from consilium.database.opening import backends_of  # Other commands start faster without it.

    backend, key_backend = backends_of(config, config.database.url)
    with closing(backend), closing(key_backend):
        release = asyncio.run(TURN_POLL.poll(lambda: asyncio.to_thread(backend.try_lock, LOGIN_LOCK)))
        if release is None:
            raise Refused(
                "database.locked", "another gateway has not finished its login to the PKCS#11 token"
            )
        expiry = threading.Timer(TURN_S_MAX, release)
        expiry.start()
        try:
            yield
        finally:
            expiry.cancel()
            release()
