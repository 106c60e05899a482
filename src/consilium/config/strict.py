"""Find the settings that strict mode (`[node] strict`) rejects, each with the change that the operator must make.

The checks read only the process's own configuration. A condition of the network must never stop a validator, so
`consilium doctor` reports those conditions instead (docs/adr/0177).
"""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlsplit

from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists
from consilium.runtime.net.listener import is_loopback


def require_safe_node(config: Config) -> None:
    """Raise Refused `config.unsafe` if strict mode is on and rejects a setting of the node."""
    _require_safe(config, node_problems(config))


def require_safe_gateway(config: Config, *, has_dev_token: bool = False, followed_url: str = "") -> None:
    """Raise Refused `config.unsafe` if strict mode is on and rejects a setting of the gateway, or `--try`.

    `followed_url` is the server from which a connector imports records.
    """
    problems = [*gateway_problems(config), *_connector_problems(followed_url)]
    if has_dev_token:
        problems.append("Remove --try, because its token needs no login. Register a client instead.")
    _require_safe(config, problems)


def folder_problems(config: Config) -> list[str]:
    """Return an instruction for each unsafe setting of the processes that can run from a folder."""
    of_node = [] if config.gateway.node else node_problems(config)
    of_gateway = gateway_problems(config) if config.gateway.node or _has_institution(config) else []
    return list(dict.fromkeys([*of_node, *of_gateway, *_connector_problems(config.follow.url)]))


def node_problems(config: Config) -> list[str]:
    """Return an instruction for each unsafe setting of a node."""
    problems = []
    if not is_loopback(config.rpc.host) and not config.rpc.tls_certificate:
        problems.append(
            f"Set [rpc] tls_certificate and tls_key, because the RPC listens on {config.rpc.host}, "
            'or set [rpc] host = "localhost".'
        )
    if "*" in config.rpc.hosts:
        problems.append(
            'Replace "*" in [rpc] hosts with the node\'s names, because it lets any web page that is open on this '
            "machine call the RPC."
        )
    if not all(map(_is_protected, config.node.listeners)):
        problems.append("Use https addresses in [node] listeners, because the calls name patients.")
    # An observer without an institution has no staff, and can download all of its data again.
    if _has_institution(config):
        problems += _role_problems(config)
        if not config.backup.target:
            problems.append("Run `consilium backup init` to set [backup] target.")
    return problems


def gateway_problems(config: Config) -> list[str]:
    """Return an instruction for each unsafe setting of a gateway."""
    gateway = config.gateway
    problems = _role_problems(config)
    if gateway.node and not _is_protected(gateway.node):
        problems.append("Use an https address in [gateway] node, because each call carries the node's token.")
    if not (
        is_loopback(gateway.host) or gateway.tls_certificate or gateway.url.lower().startswith("https://")
    ):
        problems.append(
            f"Set [gateway] tls_certificate and tls_key, because the gateway listens on {gateway.host}, "
            "or set [gateway] url to the https address of its proxy."
        )
    if gateway.mllp_port and not (is_loopback(gateway.mllp_host) or gateway.tls_certificate):
        problems.append(
            f"Set [gateway] tls_certificate and tls_key, because HL7 v2 messages arrive on {gateway.mllp_host}, "
            'or set [gateway] mllp_host = "localhost" and use an encrypted tunnel.'
        )
    if config.login.demo:
        problems.append("Set [login] demo = false, because the demo login asks for no password.")
    return problems


def _connector_problems(followed_url: str) -> list[str]:
    if not followed_url or _is_protected(followed_url):
        return []
    return ["Use an https address in [follow] url, because the connector downloads patients' records."]


def _has_institution(config: Config) -> bool:
    return bool(config.custodian.wallet_file) or exists(wallet_path(config))


def _role_problems(config: Config) -> list[str]:
    if config.gateway.deny_unassigned:
        return []
    return ["Give each member of staff a role or a licence, and set [gateway] deny_unassigned = true."]


def _is_protected(url: str) -> bool:
    """Return whether requests to a URL are encrypted or stay on this machine."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    return parts.scheme == "https" or is_loopback(parts.hostname or "")


def _require_safe(config: Config, problems: Sequence[str]) -> None:
    if config.node.strict and problems:
        raise Refused("config.unsafe", f"{config.folder}: {' '.join(problems)}")
