"""Run a node that sends its votes to all connected peers, not only to validators.

The vote monitor is not a validator, so it would otherwise receive no votes. Peers ignore duplicate votes. As a
program, this module behaves like `consilium node start`.
"""

from __future__ import annotations

import sys
from pathlib import Path

import typer

from consilium.appkit.cli.output import reporting
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import load_config
from consilium.node.app.process import run_in_foreground
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.p2p.mesh import Mesh


class VoteBroadcastingMesh(Mesh):
    """A mesh that copies every vote to all peers."""

    _last = b""

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        """Send a message, and also broadcast it once if it is a vote."""
        sent = super().send(peer_key, kind, body, lane)
        if kind == Kind.CONSENSUS and body != self._last:
            self._last = body
            for other in self.connected():
                if other != peer_key:
                    super().send(other, kind, body, lane)
        return sent


if __name__ == "__main__":
    # A node that halts names what broke, and ends with the status of that, as the command does.
    try:
        with reporting(as_json=False):
            settings = load_config(Path(sys.argv[1]) / CONFIG_FILE, {})
            run_in_foreground(settings, stop_on_eof="--stop-on-eof" in sys.argv, mesh=VoteBroadcastingMesh)
    except typer.Exit as ended:
        sys.exit(ended.exit_code)
