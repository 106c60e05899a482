"""Describe what a release freezes: its ledger rules, database tables, recorded bytes and staff roles.

`frozen.json` is the description of the previous release. After a release, write it again in that release's checkout:

    .venv/bin/python tests/released/frozen.py > tests/released/frozen.json
"""

import hashlib
import json
from pathlib import Path

import msgspec

from consilium.appkit import plugins
from consilium.appkit.policy.roles import shipped_roles
from consilium.contracts.registry import SHARED

GOLDEN_PATTERNS = (
    *(
        f"tests/golden/{folder}/**/*.json"
        for folder in ("client", "consensus", "contracts", "ledger", "node")
    ),
    "tests/golden/history.json",
    "src/consilium/applications/*/tests/golden/**/*.json",
)

LATER_CHANGES = ("ChangeSharing",)
"""The kinds of proposal that only a version after the release can create. Empty this before you write `frozen.json`.

All versions store their proposals in one type. The released operations must still reject these kinds.
"""


def digest(value):
    return hashlib.sha256(json.dumps(value, sort_keys=True, default=repr).encode()).hexdigest()[:16]


def shape(node, omitted=()):
    """Return the fields and limits of a type from `msgspec.inspect`, without class names and descriptions."""
    if isinstance(node, msgspec.inspect.Metadata):
        return shape(node.type, omitted)
    if isinstance(node, msgspec.Struct):
        names = [name for name in node.__struct_fields__ if name not in ("cls", "default_factory")]
        return [type(node).__name__, {name: shape(getattr(node, name), omitted) for name in names}]
    if isinstance(node, tuple):
        kept = [item for item in node if getattr(getattr(item, "cls", None), "__name__", None) not in omitted]
        return [shape(item, omitted) for item in kept]
    return None if node is msgspec.NODEFAULT else node


def wire_shape(wire_type, omitted=()):
    return None if wire_type is None else shape(msgspec.inspect.type_info(wire_type), omitted)


def contract_digest(contract):
    """Hash a contract's operations with their handlers' names, its state slots and its events."""
    operations = {
        spec.name: [
            f"{spec.handler.__module__}.{spec.handler.__qualname__}",
            *map(wire_shape, (spec.body, spec.result)),
            *(spec.rank.name, spec.quota.name, spec.founding, spec.weight, spec.is_vote),
        ]
        for spec in contract.operations
    }
    slots = {
        slot.prefix.hex(): [slot.parts, wire_shape(slot.kind, LATER_CHANGES), slot.bytes_max]
        for slot in contract.slots
    }
    return digest(
        [operations, slots, {event.name: wire_shape(event.data, LATER_CHANGES) for event in contract.events}]
    )


def rules():
    """Return the digest of each contract, by protocol version or application version."""
    versions = {f"shared {version}": contracts for version, contracts in SHARED.items()}
    versions |= {f"{contract.name} {contract.version}": [contract] for contract in plugins.in_every_version()}
    return {
        version: {contract.name: contract_digest(contract) for contract in contracts}
        for version, contracts in versions.items()
    }


def stores():
    """Return each store's version, and the digest of each of its tables' columns."""
    return {
        schema.name: {
            "version": schema.version,
            "tables": {
                table.name: digest(
                    [
                        (column.name, str(column.type), column.nullable, column.primary_key)
                        for column in table.c
                    ]
                )
                for table in schema.tables
            },
        }
        for schema in plugins.schemas()
    }


def golden_entries(path):
    """Return the cases or blocks of a golden file. A file of another kind is a single entry."""
    content = json.loads(path.read_bytes())
    entries = content["blocks"] if path.name == "history.json" else content
    return entries if isinstance(entries, list) else [entries]


def golden_files(project):
    """Return the number of entries in each golden file, and their digest."""
    paths = sorted(path for pattern in GOLDEN_PATTERNS for path in project.glob(pattern))
    entries_by_name = {path.relative_to(project).as_posix(): golden_entries(path) for path in paths}
    return {name: f"{len(entries)} {digest(entries)}" for name, entries in entries_by_name.items()}


def roles():
    """Return the purposes, rules and application permissions of each shipped role, as words."""
    grants = {
        name: {f"purpose:{purpose}" for purpose in role.purposes}
        | {
            f"{action}:{resource_type}:{category}"
            for rule in role.allow
            for action in rule.actions
            for resource_type in rule.types
            for category in rule.categories
        }
        for name, role in shipped_roles().items()
    }
    for application, plugin in plugins.installed().items():
        if plugin.manifest.routes:
            for name, role in plugin.attribute(plugin.manifest.routes, "ROUTES").roles.items():
                grants.setdefault(f"{application}.{name}", set()).update(role.permissions)
    return {name: " ".join(sorted(words)) for name, words in grants.items()}


if __name__ == "__main__":
    description = {"rules": rules(), "stores": stores(), "golden": golden_files(Path.cwd()), "roles": roles()}
    print(json.dumps(description, indent=1, sort_keys=True))
