"""The portal of the demonstration, with its patient logged in.

What follows the # stays in the browser: it is the root of the invented patient's wallet. Pages take it of a network
with the demonstration's name alone, so that nobody learns to trust such links.
"""

from __future__ import annotations

import base64
from pathlib import Path

from consilium.cli.demo.chart import GIVEN
from consilium.cli.demo.story import HOME
from consilium.client.wallet import Wallet
from consilium.config.loader import read_ports
from consilium.runtime.net.listener import LOOPBACK
from consilium.testkit.cluster.folder import open_cluster


def portal_of(folder: Path, patient: Wallet) -> str:
    """Its address, at the node that keeps the patient's records."""
    port = read_ports(open_cluster(folder)[HOME].config().ports_path)["rpc"]
    root = base64.urlsafe_b64encode(patient.root).decode().rstrip("=")
    return f"http://{LOOPBACK}:{port}/#{GIVEN}.{root}"
