"""The registry of installed applications: their contracts, errors, hooks and staff actions.

The registry says what this program can run. What a network runs depends only on its state (`contracts.network.rules`),
so two nodes never disagree because of what is installed on them. Every function raises Refused `application.broken` if
an application that it needs cannot be loaded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from consilium.appkit.discovery import Plugin, discover
from consilium.appkit.privacy import PrivacyHooks
from consilium.ledger.errors import Refused

if TYPE_CHECKING:  # A caller that only needs names does not wait for the contracts to load.
    from consilium.appkit.patient_calls import PatientCall
    from consilium.appkit.routes import Routes
    from consilium.appkit.staff_actions import StaffActionsByApplication
    from consilium.appkit.tag_policy import TagPolicy
    from consilium.contracts.kernel.operation import Contract, Refusal
    from consilium.contracts.registry import Registry, Rulebook
    from consilium.database import StoreSchema


@cache
def installed() -> Mapping[str, Plugin]:
    """Return the installed applications, sorted by name."""
    return discover()


def names() -> tuple[str, ...]:
    """Return the sorted names of the installed applications."""
    return tuple(installed())


def summary(name: str) -> str:
    """Return the sentence that describes an application."""
    return installed()[name].manifest.summary


def schemas() -> list[StoreSchema]:
    """Return every store of the institution's database: the built-in ones, and those of installed applications."""
    from consilium.database.registry import built_in_schemas

    all_schemas = built_in_schemas()
    for name in installed():
        all_schemas += schemas_of(name)
    return all_schemas


def retained_schemas(end_ms_by_rule: Mapping[bytes, int], time_ms: int) -> list[StoreSchema]:
    """Return the stores whose data a retention rule still protects at `time_ms`.

    The rules' end times come from `retention_rules.retained_by`.
    """
    from consilium.contracts.erasure.retention_rules import rule_id

    return [
        schema
        for name in installed()
        if time_ms < end_ms_by_rule.get(rule_id(name), 0)
        for schema in schemas_of(name)
    ]


def schemas_of(name: str) -> list[StoreSchema]:
    """Return the schemas of an application's stores. The application's erasure hook is registered on the
    first schema.
    """
    from consilium.database.schema import PATIENT

    plugin, store_schemas = installed()[name], []
    for store in plugin.manifest.stores:
        if store.schema:
            store_schemas.append(schema := plugin.attribute(store.schema, "SCHEMA"))
            if not store.personal and any(PATIENT in table.c for table in schema.tables):
                raise Refused(
                    "application.broken",
                    f"{plugin.folder}: the store {store.path} has a patient column, so it cannot have `personal=False`",
                )
    erase = _privacy_hooks_of(plugin).erase if plugin.manifest.privacy and store_schemas else None
    if erase is not None and erase not in store_schemas[0].erasure_hooks:
        store_schemas[0].before_erasure(erase)
    return store_schemas


def privacy_hooks() -> dict[str, PrivacyHooks]:
    """Return the privacy hooks of each application that has them."""
    return {
        name: _privacy_hooks_of(plugin) for name, plugin in installed().items() if plugin.manifest.privacy
    }


def _privacy_hooks_of(plugin: Plugin) -> PrivacyHooks:
    hooks = plugin.attribute(str(plugin.manifest.privacy), "PRIVACY")
    if not isinstance(hooks, PrivacyHooks):
        raise Refused("application.broken", f"{plugin.folder}: PRIVACY must be an instance of PrivacyHooks")
    return hooks


@cache
def versions(name: str) -> tuple[Contract, ...]:
    """Return every version of an application's contract, newest first."""
    from consilium.contracts.kernel.operation import Contract

    plugin = installed()[name]
    if name in reserved_names():
        raise Refused("application.broken", f"{plugin.folder}: the shared contracts use the name {name}")
    contracts_by_version: dict[int, Contract] = {}
    for module in plugin.manifest.contracts:
        # Release ef180154 listed the older versions in `EARLIER`.
        older_versions = getattr(plugin.module(module), "EARLIER", ())
        for contract in (plugin.attribute(module, "CONTRACT"), *older_versions):
            source = f"{plugin.package}.{module}"
            if not isinstance(contract, Contract) or contract.name != name:
                raise Refused("application.broken", f"{source} has no CONTRACT with the name {name!r}")
            if contracts_by_version.setdefault(contract.version, contract) is not contract:
                raise Refused("application.broken", f"{source} repeats version {contract.version}")
    return tuple(contracts_by_version[version] for version in sorted(contracts_by_version, reverse=True))


@cache
def reserved_names() -> frozenset[str]:
    """Return the names that the shared contracts use for themselves, their operations and their events."""
    from consilium.contracts.network.rules import SHARED
    from consilium.contracts.registry import CONTRACTS

    used_names = [spec.name for contract in CONTRACTS for spec in contract.operations]
    used_names += [event.name for contract in CONTRACTS for event in contract.events]
    return frozenset(
        (SHARED, *(contract.name for contract in CONTRACTS), *(name.partition(".")[0] for name in used_names))
    )


def contracts() -> tuple[Contract, ...]:
    """Return the newest contract of each application, apart from opt-in versions."""
    return tuple(min(versions(name), key=lambda contract: contract.is_opt_in) for name in names())


def in_every_version() -> tuple[Contract, ...]:
    """Return the result of `contracts`, followed by the opt-in versions and those that replay old blocks."""
    other_versions = (
        contract for default in contracts() for contract in versions(default.name) if contract is not default
    )
    return (*contracts(), *other_versions)


def refusals(name: str) -> tuple[Refusal, ...]:
    """Return the errors of an application's contract and client, and add their texts to the catalogue."""
    plugin = installed()[name]
    client_errors = plugin.attribute(plugin.manifest.errors, "REFUSALS") if plugin.manifest.errors else ()
    return (*versions(name)[0].refusals, *client_errors)


@cache
def registry() -> Registry:
    """Return all operations, state entries and events of the newest shared rules and of all applications."""
    from consilium.contracts.registry import CONTRACTS, Registry

    try:
        return Registry((*CONTRACTS, *contracts()))
    except ValueError as error:
        raise Refused("application.broken", str(error)) from None


@cache
def rulebook() -> Rulebook:
    """Return every version of the rules that this program can run.

    A version that lacks a pinned library is left out, so the node neither runs it nor reports that it is ready for it.
    """
    from consilium.contracts.registry import Rulebook

    registry()  # A conflict between two contracts must stop start-up, not the block that activates one of them.
    try:
        return Rulebook([contract for contract in in_every_version() if not missing_libraries(contract)])
    except ValueError as error:
        raise Refused("application.broken", str(error)) from None


def missing_libraries(contract: Contract) -> list[str]:
    """Return the pinned requirements in `Contract.requires` whose library is absent, has another version, or cannot be
    imported.
    """
    return [pin for pin in contract.requires if not _is_installed(pin)]


@cache
def _is_installed(requirement: str) -> bool:
    from importlib import import_module, metadata

    library_name, _, version = requirement.partition("==")
    try:
        import_module(library_name)
        return metadata.version(library_name) == version
    except ImportError:  # This includes `PackageNotFoundError`.
        return False


def demos() -> tuple[str, ...]:
    """Return the names of the applications that have a demo."""
    return tuple(name for name, plugin in installed().items() if plugin.manifest.demo)


def providers(hook_name: str) -> Iterator[Any]:
    """Yield the implementations that `hooks.Hook.providers` returns, and import only the modules that may have one.

    A manifest of an earlier release has no `provides`, so its `hooks` module is searched for the name.
    """
    for plugin in installed().values():
        module, provided_hooks = plugin.manifest.hooks, plugin.manifest.provides
        if module is None:
            continue
        if any(declared_hook.name == hook_name for declared_hook in provided_hooks):
            yield plugin.attribute(module, hook_name)
        elif not provided_hooks and (function := getattr(plugin.module(module), hook_name, None)):
            yield function


def all_offered(hook: str) -> Iterator[Any]:
    """Yield each application's function with this name. New code calls `hooks.Hook.providers`, which is typed."""
    for plugin in installed().values():
        if plugin.manifest.hooks and (function := getattr(plugin.module(plugin.manifest.hooks), hook, None)):
            yield function


def offered(what: str) -> Any:
    """Return the first function named `what`. New code calls `hooks.Hook.provider`, which is typed.

    Raises:
        Refused: `application.not_offered`.
    """
    for function in all_offered(what):
        return function
    raise Refused("application.not_offered", what)


def tag_policy(name: str) -> TagPolicy | None:
    """Return an application's rules for enrolment tags, or None if it has none or is not installed."""
    plugin = installed().get(name)
    if plugin is None or not plugin.manifest.hooks:
        return None
    hook = getattr(plugin.module(plugin.manifest.hooks), "tag_policy", None)
    return None if hook is None else hook()


def staff_actions() -> StaffActionsByApplication:
    """Return the staff actions of each application that has some."""
    return {
        name: plugin.attribute(plugin.manifest.staff_actions, "ACTS")
        for name, plugin in installed().items()
        if plugin.manifest.staff_actions
    }


def patient_calls(name: str) -> Mapping[str, PatientCall]:
    """Return the calls that patients can make to an application. One that is not installed has none."""
    plugin = installed().get(name)
    if plugin is None or not plugin.manifest.patient_calls:
        return {}
    calls: Mapping[str, PatientCall] = plugin.attribute(plugin.manifest.patient_calls, "CALLS")
    return calls


def routes() -> dict[str, Routes]:
    """Return the HTTP interface of each application that has one."""
    return {
        name: plugin.attribute(plugin.manifest.routes, "ROUTES")
        for name, plugin in installed().items()
        if plugin.manifest.routes
    }


def public_events() -> frozenset[str]:
    """Return the kinds of event that the applications let anyone list at the portal listener."""
    return frozenset(kind for plugin in installed().values() for kind in plugin.manifest.public_events)


def listed_ids() -> list[tuple[str, str]]:
    """Return each application's name with each of its state slots whose ids are public."""
    return [(name, slot) for name, plugin in installed().items() for slot in plugin.manifest.listed_ids]


def converters() -> dict[str, Callable[[Path], Any]]:
    """Return the function with which each application shows what it reads from a file."""
    return {
        name: plugin.attribute(plugin.manifest.converter, "convert")
        for name, plugin in installed().items()
        if plugin.manifest.converter
    }
