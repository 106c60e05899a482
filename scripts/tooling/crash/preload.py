"""Do once, in the fork server, the work that every node would repeat at its start."""

from __future__ import annotations

from importlib import import_module

from consilium.appkit import contract_digests
from consilium.runtime.garbage_collection import tune_garbage_collector

# `multiprocessing` runs the main script again in every process, so the script's imports are needed too.
MODULES = (
    "scripts.tooling.crash.command",
    "consilium.database.opening",
    "consilium.node.services.notifications.notifier",
)

for module_name in MODULES:
    import_module(module_name)
contract_digests.about()
tune_garbage_collector()
