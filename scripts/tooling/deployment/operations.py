"""The operators' work: found the network on the old release, upgrade it, and vote."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from consilium.appkit import plugins
from consilium.contracts.registry import SHARED
from consilium.node.membership.genesis.ceremony import read_card
from scripts.tooling.deployment import guide, releases, servers
from scripts.tooling.deployment.hosts import HOME, PROVIDER_NAME, Host, concurrently, require, wait_until
from tests.support.copying import PROJECT, released

ACTIVATION_DELAY: Final = "150s"


class Network(NamedTuple):
    """The four hosts. Riverside has PostgreSQL, an object store and two gateways, and Northgate will be cut off."""

    st_anna: Host
    riverside: Host
    northgate: Host
    oak_hill: Host


def install(network: Network) -> None:
    """Give each host the old release with its own services, a disk for backups, and today's nginx configuration."""
    for host in network:
        _mount_release(host, releases.OLD_ENVIRONMENT, "/opt/consilium-1")
        for command in guide.INSTALL:
            host.run(f"cd {shlex.quote(str(released(releases.OLD_COMMIT).parent))}; {command.text}")
        host.run("mount -t tmpfs -o mode=700,uid=consilium,gid=consilium backups /srv/backups/consilium")
        servers.install_certificate(host, host.root.parent)
        servers.start_nginx(host, has_two_gateways=host is network.riverside)


def found(network: Network) -> None:
    """Create the nodes and the genesis file, and configure each node for nginx and for strict mode."""
    concurrently(_init_node, network)
    # A patient's custodians are the enrolling institution and the two with the next ids. Northgate must be one of
    # Riverside's, so that its outage takes away a custodian of the journey's patient.
    while _member_before(network, network.riverside) is network.northgate:
        network.northgate.run("rm -r node")
        _init_node(network.northgate)
    for host in network:
        for founder in network:
            host.write(f"{founder.label}.json", founder.path("node/card.json").read_bytes())
    cards = " ".join(f"{founder.label}.json" for founder in network)
    network.st_anna.follow(
        guide.FOUND_NETWORK, {"node/card.json": f"{cards} --issuer Northgate --issuer 'Oak Hill'"}
    )
    genesis = network.st_anna.path("genesis.json").read_bytes()

    def join(host: Host) -> None:
        host.write("genesis.json", genesis)
        host.follow(guide.SHOW_NETWORK)
        host.follow(guide.JOIN_NETWORK, {"node/card.json": cards})
        host.configure(
            {
                "rpc.port": 7200,
                "rpc.portal_port": 7400,
                "rpc.hosts": f"records.{host.domain}",
                "gateway.port": 7300,
                "gateway.url": f"https://fhir.{host.domain}/fhir",
                "login.issuer": f"https://{PROVIDER_NAME}",
                "outbound.ca_file": servers.CA_FILE,
                "node.strict": "true",
                "gateway.deny_unassigned": "true",
            }
        )

    concurrently(join, network)


def equip_riverside(network: Network) -> None:
    """Give Riverside PostgreSQL, buckets for its records and backups, and an RPC that its gateways can reach."""
    host = network.riverside
    host.write("db-password", servers.start_postgresql(host))
    url = (
        f"postgresql://consilium@db.{host.domain}/consilium?sslmode=verify-full&sslrootcert={servers.CA_FILE}"
    )
    host.follow(guide.COPY_DATABASE, {"postgresql://consilium@db.example/consilium": shlex.quote(url)})
    secret = servers.start_object_store(host)
    host.write("node/s3.secret", secret)
    host.write("node/backup.secret", secret)
    host.configure(
        {
            "s3.bucket": "records",
            "s3.endpoint": f"https://s3.{host.domain}:{servers.S3_PORT}",
            "s3.access_key_id": "consilium",
            "s3.ca_file": servers.CA_FILE,
            "backup.ca_file": servers.CA_FILE,
            "rpc.host": "::",
            "rpc.hosts": f"records.{host.domain},node.{host.domain}",
            "rpc.tls_certificate": servers.CERTIFICATE_FILE,
            "rpc.tls_key": servers.KEY_FILE,
        }
    )
    _write_gateway_units(network, host)


def start(network: Network) -> None:
    """Set up the backups, which strict mode requires, and start the nodes and the gateways."""
    riverside = network.riverside
    riverside.follow(guide.SET_BACKUP_ENDPOINT, {"st-anna.example": f"{riverside.domain}:{servers.S3_PORT}"})
    riverside.run("install -d -o consilium usb")

    def start_services(host: Host) -> None:
        _set_up_backups(network, host)
        host.follow(guide.START_NODE)
        wait_until_healthy([host])
        host.follow(guide.CREATE_VERIFIED_BACKUP)
        _start_gateways(network, host)

    concurrently(start_services, network)
    wait_for_gateways(network)


def upgrade(network: Network) -> None:
    """Upgrade one host at a time, while the others keep running the release that they have."""
    for host in network:
        gateways = " ".join(gateway_services(network, host))
        _mount_release(host, releases.NEW_ENVIRONMENT, "/opt/consilium-2")
        host.run(f"systemctl stop {gateways}")
        host.run(f"cd {shlex.quote(str(PROJECT))}; {guide.UPDATE_UNITS.text}")
        if host is network.riverside:
            _write_gateway_units(network, host)
        for command in guide.UPGRADE:
            host.follow(command)
        wait_until_healthy([host])
        host.run(f"systemctl start {gateways}")
    wait_for_gateways(network)


def vote(network: Network) -> None:
    """Activate any new rules. The applications go first, as the manual requires for `recovery`."""
    proposer = network.st_anna
    newest_versions = proposer.json(guide.NODE_STATUS.text)["rules"]["ready"]
    # An opt-in version, such as version 3 of `claims`, is no part of an ordinary upgrade.
    newest_versions |= {contract.name: contract.version for contract in plugins.contracts()}

    def outdated_rules() -> list[str]:
        overview = json.loads(proposer.attempt(f"{guide.LIST_RULES.text} --json").stdout)
        require(not overview["lapsed"], f"These proposals have lapsed: {overview['lapsed']}")
        return [
            rule["name"] for rule in overview["in_force"] if rule["version"] < newest_versions[rule["name"]]
        ]

    names = outdated_rules()
    require(newest_versions["shared"] == max(SHARED), "The node lacks this checkout's newest shared rules.")

    def activate(name: str) -> None:
        proposer.follow(guide.PROPOSE_RULES, {"shared": name, "7d": ACTIVATION_DELAY, "demo/node-0": "node"})
        for host in (network.riverside, network.oak_hill):
            host.follow(guide.APPROVE_RULES, {"shared": name, "demo/node-1": "node"})

    concurrently(activate, [name for name in names if name != "shared"])
    if "shared" in names:
        activate("shared")
    wait_until(lambda: not outdated_rules(), "the new rules are in force")


def require_no_findings(network: Network) -> None:
    """Take a verified backup on each host, after which `doctor` must find nothing."""
    for command in (guide.WAIT_REPAIRED, guide.CREATE_VERIFIED_BACKUP, guide.DOCTOR):
        concurrently(partial(Host.follow, command=command), network)


def wait_until_healthy(hosts: Sequence[Host]) -> None:
    """Wait for the status that the manual asks for before the next upgrade."""
    for host in hosts:
        wait_until(partial(_is_listening, host, "consilium", 7200), f"the node of {host.name} listens")
        wait_until(partial(_is_healthy, host), f"the node of {host.name} is healthy")


def wait_for_gateways(network: Network) -> None:
    """Wait until every gateway listens."""
    for host in network:
        for service, port in zip(gateway_services(network, host), servers.GATEWAY_PORTS, strict=False):
            wait_until(partial(_is_listening, host, service, port), f"{service} of {host.name} listens")


def gateway_services(network: Network, host: Host) -> list[str]:
    """Return the names of a host's gateway services."""
    return ["gateway-1", "gateway-2"] if host is network.riverside else ["consilium-fhir"]


def institution_id(host: Host) -> str:
    """Return the id of a host's institution, in hexadecimal."""
    return read_card(host.path("node/card.json")).institution.hex()


def _set_up_backups(network: Network, host: Host) -> None:
    if host is network.riverside:
        host.follow(guide.BACK_UP_TO_BUCKET, {"st-anna": host.label})
    else:
        host.follow(guide.BACK_UP_TO_FOLDER)


def _member_before(network: Network, host: Host) -> Host:
    members = sorted(network, key=institution_id)
    return members[members.index(host) - 1]


def _init_node(host: Host) -> None:
    host.follow(guide.INIT_NODE, {"St. Anna": host.name, "st-anna.example": host.domain})


def _mount_release(host: Host, environment: Path, folder: str) -> None:
    """Provide an installed wheel. This replaces the manual's `python3.14 -m venv` and `pip install`."""
    host.run(f"mkdir {folder}; mount --bind -o ro {shlex.quote(str(environment))} {folder}")


def _write_gateway_units(network: Network, host: Host) -> None:
    """Derive a service for each of a host's separate gateways from the shipped one."""
    unit = host.path("/etc/systemd/system/consilium-fhir.service").read_text()
    for service, port in zip(gateway_services(network, host), servers.GATEWAY_PORTS, strict=True):
        gateway_unit = unit.replace(
            f"{HOME}/node", f"{HOME}/{service}\nEnvironment=CONSILIUM_GATEWAY_PORT={port}"
        )
        host.path(f"/etc/systemd/system/{service}.service").write_text(gateway_unit)


def _start_gateways(network: Network, host: Host) -> None:
    """Start a host's gateways with the node's current settings."""
    services = " ".join(gateway_services(network, host))
    if host is network.riverside:
        host.run(
            f"{guide.INIT_GATEWAY.filled_in({'st-anna.example': host.domain})} --node-ca {servers.CA_FILE}"
        )
        host.run(f"for copy in {services}; do mkdir -p $copy; cp -aT gateway $copy; done; rm -r gateway")
    host.run(f"systemctl enable --now {services}")


def _is_listening(host: Host, service: str, port: int) -> bool:
    _require_active(host, service)
    return servers.is_listening(host, port)


def _is_healthy(host: Host) -> bool:
    _require_active(host, "consilium")
    return "4 of 4 connected, healthy" in host.attempt(guide.NODE_STATUS.text).stdout


def _require_active(host: Host, service: str) -> None:
    require(
        host.attempt(f"systemctl is-active {service}").returncode == 0, f"{service} has ended at {host.name}."
    )
