"""Expose the installed LevelDB binding under one name.

plyvel has wheels for few platforms. Elsewhere, a compatible fork is installed: `pyproject.toml` selects it, and
docs/adr/0085 explains why. No other module imports a binding. Replace the binding here, or the
engine behind `storage.kv.KeyValue`.
"""

from __future__ import annotations

from typing import Any, Final

try:
    import plyvel as _binding  # plyvel and plyvel-ci both use this name.
except ModuleNotFoundError:
    try:
        import plyvel_next as _binding
    except ModuleNotFoundError:
        raise ImportError(
            "no LevelDB binding is installed, neither plyvel nor plyvel_next: install Consilium with its dependencies "
            "(pip install, without --no-deps)"
        ) from None

DB: Any = _binding.DB
repair: Any = _binding.repair_db
Error: Final = _binding.Error
IOError: Final = _binding.IOError
"""The subclass of `Error` for disk errors and locked stores."""
