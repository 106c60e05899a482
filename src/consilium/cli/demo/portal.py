"""Build a portal link that logs in the demo's patient.

The URL fragment, which stays in the browser, holds the root secret of the fictional patient's wallet. The portal
accepts it only on a network with the demo's name, so that users do not learn to trust such links.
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
    """Return the patient's login link at the node that stores the patient's records."""
    port = read_ports(open_cluster(folder)[HOME].config().ports_path)["rpc"]
    root_secret = base64.urlsafe_b64encode(patient.root).decode().rstrip("=")
    return f"http://{LOOPBACK}:{port}/#{GIVEN}.{root_secret}"
