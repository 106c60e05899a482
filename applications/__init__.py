"""The applications of this program: every folder here is one, in the order of names, and nothing else names it.

    applications/<name>/contract.py   operations, state, events and refusals; pure
    applications/<name>/client.py     a function for each operation, named as it is
    applications/<name>/cli/          `consilium <name> …`, a command for each function
    applications/<name>/errors.py     what its clients refuse beside the contract; only where they do
    applications/<name>/demo.py       `consilium demo <name>`, where it shows itself
    applications/<name>/hooks.py      what others do with it beside their own acts (`appkit.hooks`)
    applications/<name>/staff.py      what staff do with it in their institution's name (`appkit.staff_actions`)
    applications/<name>/portal/       its pages (web/portal/README.md)

What is found here is what this program *can* run. What a network runs follows from its state alone
(`contracts.network.rules`), so that two nodes never differ by what lies on their disks. For the same reason a folder
that is no whole application ends the start: skipped in silence it would make this node refuse what others accept.
"""

from __future__ import annotations

import ast
import hashlib
import importlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

from consilium.ledger.errors import Refused

if TYPE_CHECKING:  # who only asks for names does not wait for all contracts
    from consilium.appkit.staff_actions import Desks
    from consilium.contracts.kernel.operation import Contract, Refusal
    from consilium.contracts.registry import Registry, Rulebook

FOLDER: Final = Path(__file__).parent
ABOUT_CHARS_MAX: Final = 800
DIGEST_CHARS: Final = 16
DEMO: Final = "demo.py"
STAFF: Final = "staff.py"
PARTS: Final = ("__init__", "client", "contract")
COMMANDS: Final = ("cli.commands", "cli", "commands")
ERRORS: Final = ("errors", "refusals")
HOOKS: Final = ("hooks", "offers")
"""The names that a part may have. The last of each is the name that release ef180154 documented."""


@cache
def names() -> tuple[str, ...]:
    """The applications, in order. Raises Refused `application.broken` where a folder is none."""
    folders = sorted(one.name for one in FOLDER.iterdir() if one.is_dir() and one.name != "__pycache__")
    for name in folders:
        missing = [f"{part}.py" for part in PARTS if not _part(name, part)]
        missing += [] if _part(name, *COMMANDS) else ["cli.py"]
        if missing or not name.isidentifier():
            raise Refused(
                "application.broken", f"{FOLDER / name}: without {', '.join(missing) or 'a usable name'}"
            )
    return tuple(folders)


@cache
def contracts() -> tuple[Contract, ...]:
    """What each application puts on the ledger, in its newest version. Raises Refused `application.broken`."""
    return tuple(_contract(name) for name in names())


@cache
def refusals(name: str) -> tuple[Refusal, ...]:
    """What an application refuses: its contract, and its clients beside that. Raises Refused `application.broken`."""
    part = _part(name, *ERRORS)
    own = module(name, part).REFUSALS if part else ()
    return (*_contract(name).refusals, *own)


@cache
def in_every_version() -> tuple[Contract, ...]:
    """What each application puts on the ledger, in all versions that this program has: blocks were executed by them."""
    earlier = [one for name in names() for one in getattr(module(name, "contract"), "EARLIER", ())]
    return (*contracts(), *earlier)


@cache
def registry() -> Registry:
    """All operations, entries and events that this program can read: the newest rules, and all applications."""
    from consilium.contracts.registry import CONTRACTS, Registry

    return Registry((*CONTRACTS, *contracts()))


@cache
def rulebook() -> Rulebook:
    """All rules that this program can run, in every version."""
    from consilium.contracts.registry import Rulebook

    return Rulebook(in_every_version())


@cache
def digests() -> dict[str, str]:
    """The first 16 hexadecimal digits of a hash over each contract's source and tables: two programs that give the same
    for a name follow the same rules."""
    return {
        name: _digest([*agreed_files(name), *sorted((FOLDER / name).glob("tables/*"))]) for name in names()
    }


def agreed_files(name: str) -> list[Path]:
    """An application's contract, and the files beside it that it imports: what must give the same on every node."""
    if (FOLDER / name / "contract" / "__init__.py").is_file():
        return sorted((FOLDER / name / "contract").glob("*.py"))
    found: list[Path] = []
    waiting = ["contract"]
    while waiting:
        path = FOLDER / name / f"{waiting.pop()}.py"
        if path.is_file() and path not in found:
            found.append(path)
            waiting += _imported(name, path)
    return [found[0], *sorted(found[1:])]


def _imported(name: str, path: Path) -> list[str]:
    """Which parts of its application a file may import."""
    package = f"{__name__}.{name}"
    source = path.read_text(encoding="utf-8")
    if package not in source:
        return []  # parsing takes a node's start longer than all else here
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and node.module == package:
            found += [one.name for one in node.names]
        elif isinstance(node, ast.ImportFrom) and (node.module or "").startswith(f"{package}."):
            found.append(str(node.module).removeprefix(f"{package}."))
    return found


@cache
def shared_digest() -> str:
    """The same for the contracts that every network has."""
    from consilium import contracts as shared

    folder = Path(shared.__file__).parent
    return _digest([*sorted(folder.rglob("*.py")), *sorted(folder.rglob("*.json"))])


@cache
def about() -> str:
    """What a node tells its peers of its rules: each contract's name, newest version and digest."""
    from consilium.contracts.registry import SHARED

    known = digests()
    said = [f"shared={max(SHARED)}:{shared_digest()}"]
    said += [f"{one.name}={one.version}:{known[one.name]}" for one in contracts()]
    text = " ".join(said)
    if len(text) <= ABOUT_CHARS_MAX:
        return text
    return f"all={hashlib.sha256(text.encode()).hexdigest()[:DIGEST_CHARS]}"


def differing(said: str, others: str) -> list[str]:
    """Of two programs, as `about` tells of them: the rules that differ although both call them by one version."""
    known = {rule.partition(":")[0]: rule for rule in said.split()}
    return [
        named
        for rule in others.split()
        if (named := rule.partition(":")[0]) in known and "=" in named and known[named] != rule
    ]


def summary(name: str) -> str:
    """What an application is for, in a line: how its package begins."""
    return (importlib.import_module(f"{__name__}.{name}").__doc__ or "").partition("\n")[0]


def shown() -> tuple[str, ...]:
    """Those that show themselves (`consilium demo NAME`)."""
    return tuple(name for name in names() if (FOLDER / name / DEMO).is_file())


def offered(what: str) -> Any:
    """What an application lets others do beside their own acts, by a word of `appkit.hooks`. Raises Refused
    `application.not_offered`."""
    for name in names():
        if part := _part(name, *HOOKS):
            found = getattr(module(name, part), what, None)
            if found is not None:
                return found
    raise Refused("application.not_offered", what)


def desks() -> Desks:
    """What staff do with each application at its pages. Raises Refused `application.broken`."""
    found = {name: module(name, "staff") for name in names() if (FOLDER / name / STAFF).is_file()}
    broken = next((name for name, one in found.items() if not hasattr(one, "ACTS")), None)
    if broken is not None:
        raise Refused("application.broken", f"{FOLDER / broken / STAFF}: no ACTS")
    return {name: one.ACTS for name, one in found.items()}


def commands(name: str) -> ModuleType:
    """Import the module whose `app` holds an application's commands."""
    return module(name, _part(name, *COMMANDS))


def has_hooks(name: str) -> bool:
    """Return whether an application offers hooks to other applications."""
    return bool(_part(name, *HOOKS))


def _part(name: str, *candidates: str) -> str:
    """Return the first candidate that is a module of the application, or an empty string."""
    for part in candidates:
        path = FOLDER.joinpath(name, *part.split("."))
        if path.with_suffix(".py").is_file() or (path / "__init__.py").is_file():
            return part
    return ""


def module(name: str, part: str) -> ModuleType:
    """A part of an application, such as `client`. Raises Refused `application.broken` where it does not load."""
    try:
        return importlib.import_module(f"{__name__}.{name}.{part}")
    except (ImportError, SyntaxError, ValueError) as error:
        raise Refused("application.broken", f"{FOLDER / name / part}.py: {error}") from error


@cache
def _contract(name: str) -> Contract:
    from consilium.contracts.kernel.operation import Contract

    found = getattr(module(name, "contract"), "CONTRACT", None)
    if not isinstance(found, Contract) or found.name != name:
        raise Refused(
            "application.broken", f"{FOLDER / name / 'contract.py'}: no CONTRACT with the name {name!r}"
        )
    return found


def _digest(files: Sequence[Path]) -> str:
    state = hashlib.sha256()
    for path in files:
        content = path.read_bytes()
        state.update(f"{path.name}\0{len(content)}\0".encode() + content)
    return state.hexdigest()[:DIGEST_CHARS]
