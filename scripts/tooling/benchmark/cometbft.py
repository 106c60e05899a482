"""Run the CometBFT benchmark driver, which is in the folder `drivers` and needs Go."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from pathlib import Path
from typing import Any, Final

from scripts.tooling.benchmark.rounds import Progress

PEERS: Final = Path(os.environ.get("CONSILIUM_PEERS", Path(__file__).parent / "drivers"))
NAME: Final = "cometbft"
GO: Final = Path("/usr/local/go/bin")
"""The folder of Go's official packages, which is often not on the path."""
SETTINGS: Final = {"SIGNATURES": "once", "TX_BYTES": "327", "INDEX": "kv", "APP_SYNC": "1"}
"""The driver settings that make CometBFT do the same work as Consilium: verify each signature once per node, index
transactions and sync its state to disk.
"""
IGNORED_VARIABLES: Final = frozenset(("TIMEOUT_COMMIT", "GOSSIP_SLEEP", "FLUSH_THROTTLE", "MEMPOOL"))
"""The environment variables that are not passed to the CometBFT driver, because they may have been set for another
purpose.
"""
REPEATED_KEYS: Final = "make([]ed25519.PrivKey, 64)"
FRESH_KEYS: Final = "make([]ed25519.PrivKey, total+batch)"
"""The one change to the driver's `load.go` that gives each transaction a key of its own."""
RUN_MAX_S: Final = 900.0
"""The timeout for one run of the driver. It is long because the first run compiles CometBFT."""


def missing() -> str | None:
    """Return why CometBFT cannot run here, or None if it can."""
    if not (PEERS / NAME / "run").is_file():
        return f"{PEERS / NAME} does not exist (set CONSILIUM_PEERS to use another folder)"
    if _go() is None:
        return f"Go is neither on PATH nor in {GO}"
    return None


async def measure(
    progress: Progress,
    *,
    state: str,
    seconds: float,
    warm_up: float,
    clients: int,
    batch: int,
    pool: int,
    fresh_keys: bool = False,
) -> dict[str, Any]:
    """Send at most `pool` transactions to a new CometBFT network, and return the driver's measurements.

    Raises RuntimeError if the driver fails.
    """
    settings = SETTINGS | {
        "STATE": state,
        "BATCH": str(batch),
        "WARM_S": str(warm_up),
        "POOL_TPS": str(int(pool / (warm_up + seconds))),
        "PATH": f"{_go()}:{os.environ['PATH']}",
    }
    folder = PEERS / NAME
    if fresh_keys:
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        own_cache = cache / "consilium-peers" / "fresh-keys"
        folder = await asyncio.to_thread(_copy_with_fresh_keys, own_cache / NAME)
        # The driver keeps its program in the cache folder. Go's own cache stays shared, so the build only links.
        settings["XDG_CACHE_HOME"] = str(own_cache)
        settings["GOCACHE"] = os.environ.get("GOCACHE", str(cache / "go-build"))
    process = await asyncio.create_subprocess_exec(
        str(folder / "run"),
        str(seconds),
        str(clients),
        env={name: value for name, value in os.environ.items() if name not in IGNORED_VARIABLES} | settings,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        output, errors = await asyncio.wait_for(process.communicate(), RUN_MAX_S)
    finally:
        if process.returncode is None:
            process.terminate()  # The driver stops its own child processes.
            await process.wait()
    if process.returncode:
        raise RuntimeError(
            f"{NAME} ended with {process.returncode}: {errors.decode(errors='replace')[-1_000:]}"
        )
    progress((errors + output).decode(errors="replace").strip())
    figures: dict[str, Any] = json.loads(output)
    return figures


def _copy_with_fresh_keys(target: Path) -> Path:
    """Copy the driver to `target`, and change its load so that no key repeats. The nodes stay the same."""
    load_source = (PEERS / NAME / "load.go").read_text(encoding="utf-8")
    if load_source.count(REPEATED_KEYS) != 1:
        raise RuntimeError(f"{PEERS / NAME / 'load.go'} does not create its keys with `{REPEATED_KEYS}`")
    target.mkdir(parents=True, exist_ok=True)
    for source in filter(Path.is_file, (PEERS / NAME).iterdir()):
        shutil.copyfile(source, target / source.name)
    (target / "load.go").write_text(load_source.replace(REPEATED_KEYS, FRESH_KEYS), encoding="utf-8")
    (target / "run").chmod(0o700)
    return target


def _go() -> str | None:
    """Return the folder that has Go."""
    go_path = shutil.which("go") or shutil.which("go", path=str(GO))
    return None if go_path is None else str(Path(go_path).parent)
