"""How the product and its applications declare actions and invariants.

    class Revoke(Action):
        '''{patient} revokes the consent {consent}.'''

        patient: str
        consent: str

        @classmethod
        def choose(cls, world, rng):
            name = pick(rng, world.model.consents)
            return cls(world.model.consents[name].patient, name)

        async def run(self, world): ...

The simulator loads every module of `testkit.simulation.actions`, and each application's `tests/simulation.py` and
`tests/simulation_GROUP.py`. Each module is a group. Its constant `FREQUENCY` is the share of stories
that have its actions.
"""

from __future__ import annotations

import pkgutil
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from random import Random
from types import ModuleType
from typing import TYPE_CHECKING, Any, ClassVar, Final, Literal, Self

import msgspec

from consilium.appkit import plugins

if TYPE_CHECKING:
    from consilium.testkit.simulation.world import World

ONLY_ALLOWED: Final = "only allowed content"
LOGGED_ONCE: Final = "every disclosure once in the log"
NOTHING_LOST: Final = "nothing acknowledged is lost"
ERASED: Final = "erased content is gone"
USED_ONCE: Final = "money is conserved, and nothing is used twice"
DRAINED: Final = "queues drain, and everybody is served"
QUIET: Final = "an idle network is quiet"
REACHES_A_PERSON: Final = "every critical result reaches a person"
ONE_STATE: Final = "a medicine has one state"
NO_ERRORS: Final = "no unexpected error"

DEFAULT_FREQUENCY: Final = 0.25
BUILT_IN_PACKAGE: Final = "consilium.testkit.simulation.actions"

Step = Mapping[str, Any]
"""An action as plain data: its name under the key `action`, and its fields."""
Check = Callable[["World"], Awaitable[None]]
When = Literal["step", "end"]


class Skip(Exception):
    """An action's precondition does not hold, so the story continues without it."""


class Violation(Exception):
    """The product has broken an invariant."""

    def __init__(self, invariant: str, detail: str) -> None:
        super().__init__(f"{invariant}: {detail}")
        self.invariant, self.detail = invariant, detail


def require[T](condition: T | None) -> T:
    """Return a true value, or skip the action."""
    if not condition:
        raise Skip
    return condition


def pick[T](rng: Random, choices: Iterable[T]) -> T:
    """Return a random choice, or skip the action if there is none. The choices must have a stable order."""
    return rng.choice(require(list(choices)))


class Action(msgspec.Struct, frozen=True):
    """One step of a story. The first line of a subclass's docstring is its sentence, with fields in braces.

    The fields are plain data, and they refer to people and things by name. `run` must skip if such a name is unknown,
    because shrinking removes earlier steps.
    """

    weight: ClassVar[float] = 1.0
    """How often the action is chosen, relative to the others."""
    opening: ClassVar[int] = 0
    """How many times the action runs at the beginning of every story."""
    is_interruptible: ClassVar[bool] = True
    """Whether a crash or another action may happen while the action runs."""
    is_concurrent: ClassVar[bool] = False
    """Whether it may also overlap the actions of its own package, because it shares only `Fact`s with them."""
    is_preparation: ClassVar[bool] = False
    """Whether it only sets the scene, and so does not count as a use of its group's feature."""
    founding_protocol: ClassVar[int | None] = None
    """The protocol version on which the network begins if the story has this action."""

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        """Return whether the action comes next regardless of the weights, for example to finish a workflow."""
        return False

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        """Choose the fields from the model's state, without calling the product. Raises Skip."""
        raise NotImplementedError

    async def run(self, world: World) -> None:
        """Call the product, and update the model. A refusal is a violation unless a fault is in effect."""
        raise NotImplementedError

    def sentence(self) -> str:
        """Describe the step in plain words."""
        return (type(self).__doc__ or "").splitlines()[0].format(**msgspec.structs.asdict(self))


@dataclass(frozen=True)
class Invariant:
    """A check that raises Violation."""

    check: Check
    when: When


def invariant(when: When) -> Callable[[Check], Invariant]:
    """Declare a check that runs after each `step`, or at the `end`, when all faults have healed."""
    return lambda check: Invariant(check, when)


@dataclass
class Catalogue:
    """All declarations. An action is named after its group and its class, as in `consents.Grant`."""

    actions: dict[str, type[Action]] = field(default_factory=dict)
    invariants: dict[str, Invariant] = field(default_factory=dict)
    frequencies: dict[str, float] = field(default_factory=dict)

    def add(self, group: str, module: ModuleType) -> None:
        """Add the declarations that a module defines."""
        self.frequencies[group] = getattr(module, "FREQUENCY", DEFAULT_FREQUENCY)
        for name, value in vars(module).items():
            is_action = isinstance(value, type) and issubclass(value, Action)
            if is_action and value.__module__ == module.__name__ and not name.startswith("_"):
                self.actions[f"{group}.{name}"] = value
            elif isinstance(value, Invariant) and value.check.__module__ == module.__name__:
                self.invariants[f"{group}.{name}"] = value

    def step_of(self, action: Action) -> Step:
        """Convert an action to plain data."""
        name = next(name for name, action_type in self.actions.items() if action_type is type(action))
        return {"action": name, **msgspec.json.decode(msgspec.json.encode(action))}

    def action_of(self, step: Step) -> Action:
        """Convert plain data to an action."""
        return msgspec.convert(dict(step), self.actions[step["action"]])


def load_catalogue(extra_modules: Sequence[ModuleType] = ()) -> Catalogue:
    """Load the built-in declarations, those of the installed applications, and any others."""
    catalogue = Catalogue()
    for module_info in pkgutil.iter_modules(import_module(BUILT_IN_PACKAGE).__path__):
        catalogue.add(module_info.name, import_module(f"{BUILT_IN_PACKAGE}.{module_info.name}"))
    for name, plugin in plugins.installed().items():
        if (plugin.folder / "tests" / "simulation.py").is_file():
            catalogue.add(name, import_module(f"{plugin.package}.tests.simulation"))
        for path in sorted(plugin.folder.glob("tests/simulation_*.py")):
            catalogue.add(path.stem.partition("_")[2], import_module(f"{plugin.package}.tests.{path.stem}"))
    for module in extra_modules:
        catalogue.add(module.__name__.rpartition(".")[2], module)
    return catalogue
