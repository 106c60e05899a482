"""The base classes of the model, and the notation of its annotations.

| Annotation | Meaning |
| --- | --- |
| `"CLM01"`, `"CLM05.3"` | An element, or a component of an element. |
| `"SV101.3-6"`, `"IK502-06"` | Several components or elements, as a tuple. |
| `"EB03^"` | The repetitions of an element, as a tuple. |
| `"SV102 SV203"` | A value whose place depends on the segment that the loop uses. |
| `"REF"`, `"NM1*41"` | Nested loops that begin with this segment, and with this first element. |

A field without a default is required.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, ClassVar, Literal, Self, cast

from msgspec import Struct
from msgspec.structs import replace

Kind = Literal["837P", "837I", "837D", "835", "270", "271", "276", "277", "277CA", "278", "999"]


class Segment(Struct, frozen=True):
    """A segment that is kept but not interpreted. Each element is a tuple of its components."""

    id: str
    elements: tuple[tuple[str, ...], ...] = ()


class Loop(Struct, frozen=True):
    """A segment, together with the segments and loops that belong to it."""

    ORDER: ClassVar[str] = ""
    """The ids of the segments in the order of writing. The first one begins the loop."""
    ORDER_837: ClassVar[str] = ""
    """The order in a claim, if it differs."""
    FIXED: ClassVar[dict[str, str]] = {}
    """The elements that always have the same value."""
    PACKED: ClassVar[tuple[int, int, int] | None] = None
    """If one segment holds several items: the first item's position, the elements per item, and the most items."""
    DERIVED: ClassVar[tuple[str, ...]] = ()
    """The properties that `consilium convert` shows in addition to the fields."""


class Level(Loop, frozen=True, kw_only=True):
    """A hierarchical level (HL). The writer numbers the levels."""

    level: Annotated[str, "HL03"]
    """20 source, 21 receiver, 19 provider, 22 subscriber, 23 dependent, PT patient, EV event or SS service.

    In a claim, 20 is the billing provider.
    """
    children: tuple[Self, ...] = ()


def walk[LevelT: Level](
    levels: Iterable[LevelT], ancestors: tuple[LevelT, ...] = ()
) -> Iterator[tuple[LevelT, ...]]:
    """Yield the path from the top to each level, in the order of the file."""
    for level in levels:
        path = (*ancestors, level)
        yield path
        yield from walk(cast("tuple[LevelT, ...]", level.children), path)


def nest[LevelT: Level](top: LevelT, *below: LevelT) -> LevelT:
    """Chain hierarchical levels: return `top` with each level in `below` as the only child of the previous one."""
    return replace(top, children=(nest(*below),)) if below else top


def rewrite[LevelT: Level](
    levels: Iterable[LevelT],
    change: Callable[[tuple[LevelT, ...]], LevelT],
    ancestors: tuple[LevelT, ...] = (),
) -> tuple[LevelT, ...]:
    """Return a copy of the hierarchy in which each level is replaced by `change(path)`.

    `path` leads from the top to that level. Callers use this function to turn a request into its response.
    """
    return tuple(
        replace(change((*ancestors, level)), children=rewrite(level.children, change, (*ancestors, level)))
        for level in levels
    )


def level_in[LevelT: Level](path: Iterable[LevelT], *codes: str) -> LevelT | None:
    """Return the deepest level in `path` whose HL03 code is one of `codes`, or None."""
    return next((level for level in reversed(tuple(path)) if level.level in codes), None)
