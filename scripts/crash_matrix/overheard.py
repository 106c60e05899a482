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

    _last_vote = b""

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        """Send a message, and also broadcast it once if it is a vote."""
        was_sent = super().send(peer_key, kind, body, lane)
        if kind == Kind.CONSENSUS and body != self._last_vote:
            self._last_vote = body
            for other_peer in self.connected():
                if other_peer != peer_key:
                    super().send(other_peer, kind, body, lane)
        return was_sent


if __name__ == "__main__":
    # Like the real command, a node that halts reports the error and exits with that error's status.
    try:
        with reporting(as_json=False):
            settings = load_config(Path(sys.argv[1]) / CONFIG_FILE, {})
            run_in_foreground(settings, stop_on_eof="--stop-on-eof" in sys.argv, mesh=VoteBroadcastingMesh)
    except typer.Exit as exit_request:
        sys.exit(exit_request.exit_code)
