"""Compute once what every simulated process would compute again from the same input."""

from __future__ import annotations

from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final

import sqlalchemy as sa
from joserfc.jwk import RSAKey
from nacl import bindings

from consilium.ledger import compiled, crypto
from consilium.testkit.simulation.randomness import Replacement

RESULTS_MAX: Final = 4_096
PURE_FUNCTIONS: Final = (
    (bindings, "crypto_box_seal_open"),
    (bindings, "crypto_core_ed25519_is_valid_point"),
    (bindings, "crypto_scalarmult_base"),
    (bindings, "crypto_scalarmult_ed25519_base_noclamp"),
    (bindings, "crypto_scalarmult_ed25519_noclamp"),
    (bindings, "crypto_sign_seed_keypair"),
    (crypto, "_verify_with_libsodium"),
)

_create_engine: Final = sa.create_engine
_import_rsa_key: Final = RSAKey.binding.import_private_key
_remembered: Final = lru_cache(RESULTS_MAX)


class _Statements(sa.util.LRUCache[Any, Any]):
    """Compiled SQL for all engines. Each key begins with its engine's dialect, and all of those are alike."""

    def get(self, key: Any, default: Any = None) -> Any:
        return super().get(key[1:], default)

    def __setitem__(self, key: Any, statement: Any) -> None:
        super().__setitem__(key[1:], statement)


_statements: Final = _Statements(RESULTS_MAX)


def _engine_with_shared_statements(url: str, **options: Any) -> sa.Engine:
    engine = _create_engine(url, **options)
    engine.update_execution_options(compiled_cache=_statements)
    return engine


@_remembered
def _rsa_key(*fields: tuple[str, str]) -> Any:
    key_fields: Any = dict(fields)
    return _import_rsa_key(key_fields)


def shared_work() -> list[Replacement]:
    """Return the replacements, none of which changes a result."""
    verifier = compiled.verifier and SimpleNamespace(
        accepts=_remembered(compiled.verifier.accepts),
        accepts_claims=_remembered(compiled.verifier.accepts_claims),
    )
    return [
        *((owner, name, _remembered(getattr(owner, name))) for owner, name in PURE_FUNCTIONS),
        (compiled, "verifier", verifier),
        (sa, "create_engine", _engine_with_shared_statements),
        (RSAKey.binding, "import_private_key", lambda key: _rsa_key(*key.items())),
    ]
