"""Expose the LevelDB binding, which is a fork of plyvel (docs/adr/0085).

No other module imports a binding. Replace the binding here, or the engine behind `storage.kv.KeyValue`.
"""

from __future__ import annotations

from typing import Any, Final

import plyvel_next as _binding

DB: Any = _binding.DB
repair: Any = _binding.repair_db
Error: Final = _binding.Error
IOError: Final = _binding.IOError
"""The subclass of `Error` for disk errors and locked stores."""
