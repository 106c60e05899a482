"""Check that the deployment has the conditions that it claims to test."""

from __future__ import annotations

import json
import re
import urllib.error
import urllib.request
from http import HTTPStatus
from typing import Final

from scripts.tooling.deployment import guide, relay, releases, servers
from scripts.tooling.deployment.hosts import require
from scripts.tooling.deployment.operations import Network

REQUEST_TIMEOUT_S: Final = 60


def require_delay(network: Network) -> None:
    """Check that connecting to another node takes the relay's delay in both directions."""
    program = (
        "import socket, time; started_s = time.monotonic(); "
        f"socket.create_connection(('node.{network.oak_hill.domain}', 7100)); print(time.monotonic() - started_s)"
    )
    round_trip_s = float(network.st_anna.run(f'{releases.SYSTEM_PYTHON} -c "{program}"'))
    require(round_trip_s >= 2 * relay.DELAY_S, f"A round trip took only {round_trip_s} s.")


def require_protected_interfaces(network: Network) -> None:
    """Check that nginx serves the portal, and that neither the gateways nor the RPC serve an anonymous caller."""
    expected_statuses = {f"https://records.{network.riverside.domain}:7200/metrics": HTTPStatus.UNAUTHORIZED}
    for host in network:
        expected_statuses[f"https://records.{host.domain}/"] = HTTPStatus.OK
        expected_statuses[f"https://fhir.{host.domain}/fhir/Patient"] = HTTPStatus.UNAUTHORIZED
    for url, expected_status in expected_statuses.items():
        status = _status_of(url)
        require(status == expected_status, f"{url} has the status {status} instead of {expected_status}.")


def require_northgate_behind(network: Network) -> None:
    """Check that the other hosts have continued without Northgate."""
    northgate = json.loads(network.northgate.attempt(f"{guide.NODE_STATUS.text} --json").stdout)
    riverside = network.riverside.json(guide.NODE_STATUS.text)
    require(not northgate["healthy"], "Northgate reports that it is healthy while it is cut off.")
    require(northgate["height"] < riverside["height"], "Northgate has received blocks while it was cut off.")


def require_durable_chart(network: Network, account: str) -> None:
    """Wait until all three custodians hold a patient's records, including those that Northgate has missed."""
    network.northgate.follow(guide.WAIT_REPAIRED)
    network.northgate.run(f"consilium records status --node node --patient {account} --wait 120")


def require_records_in_bucket(network: Network) -> None:
    """Check that Riverside has used its object store."""
    listing = servers.object_store_shell(network.riverside, "fs.tree /buckets/records")
    require(re.search(r"[1-9]\d* files", listing), f"Riverside's bucket has no records: {listing}")


def _status_of(url: str) -> int:
    try:
        with urllib.request.urlopen(url, timeout=REQUEST_TIMEOUT_S) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code
