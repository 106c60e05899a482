"""Parse a FHIRPath expression into a tree."""

from __future__ import annotations

import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Final, Literal, NamedTuple

from consilium.formats.views import temporal
from consilium.formats.views.items import Item
from consilium.formats.views.limits import EXPRESSION_CHARS_MAX, EXPRESSION_DEPTH_MAX

NUMBER_CHARS_MAX: Final = 30

_TOKEN: Final = re.compile(
    r"""(?P<space>\s+|//[^\n]*|/\*.*?\*/)
      | (?P<number>[0-9]+(?:\.[0-9]+)?)
      | (?P<name>[A-Za-z_][A-Za-z0-9_]*)
      | (?P<quoted>`(?:[^`\\]|\\.)*`)
      | (?P<string>'(?:[^'\\]|\\.)*')
      | (?P<time>@T[0-9]{2}(?::[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?)?)
      | (?P<date>@[0-9]{4}(?:-[0-9]{2}){0,2}
          (?:T(?:[0-9]{2}(?::[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?)?(?:Z|[+-][0-9]{2}:[0-9]{2})?)?)?)
      | (?P<symbol><=|>=|!=|!~|\$this|\$index|[-+*/&|<>=~.,()\[\]{}%])""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(u[0-9A-Fa-f]{4}|.)", re.DOTALL)
_ESCAPED: Final = {"n": "\n", "r": "\r", "t": "\t", "f": "\f"}
_LEVELS: Final = (
    "implies",
    "or xor",
    "and",
    "in contains",
    "= ~ != !~",
    "< <= > >=",
    "|",
    "is as",
    "+ - &",
    "* / div mod",
)
_PRECEDENCE: Final = {name: level for level, names in enumerate(_LEVELS) for name in names.split()}


@dataclass(frozen=True, slots=True)
class Node:
    """A part of an expression. The first child of a `member` or a `call` is its input."""

    kind: Literal["literal", "this", "index", "variable", "member", "call", "operator"]
    name: str = ""
    children: tuple[Node, ...] = ()
    items: tuple[Item, ...] = ()
    depth: int = 1


class _Token(NamedTuple):
    kind: str
    text: str
    position: int


THIS: Final = Node("this")


def parse(text: str) -> Node:
    """Parse an expression. Raises ValueError with the position of the first error."""
    if len(text) > EXPRESSION_CHARS_MAX:
        raise ValueError(f"the expression has more than {EXPRESSION_CHARS_MAX:,} characters")
    parser = _Parser(_tokens(text))
    tree = parser.expression(0)
    if parser.next.kind != "end":
        raise parser.unexpected()
    return tree


def _tokens(text: str) -> list[_Token]:
    tokens, position = [], 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise ValueError(f"unexpected {text[position]!r} at character {position + 1}")
        if match.lastgroup != "space":
            tokens.append(_Token(str(match.lastgroup), match[0], position + 1))
        position = match.end()
    return [*tokens, _Token("end", "", position + 1)]


def _unquoted(text: str) -> str:
    def character(match: re.Match[str]) -> str:
        return chr(int(match[1][1:], 16)) if len(match[1]) > 1 else _ESCAPED.get(match[1], match[1])

    try:
        return _ESCAPE.sub(character, text[1:-1]).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeError:
        raise ValueError("a string contains half of a surrogate pair") from None


def _node(kind: Literal["member", "call", "operator"], name: str, *children: Node) -> Node:
    depth = 1 + max(child.depth for child in children)
    if depth > EXPRESSION_DEPTH_MAX:
        raise _too_deep()
    return Node(kind, name, children, depth=depth)


def _too_deep() -> ValueError:
    return ValueError(f"the expression is nested more than {EXPRESSION_DEPTH_MAX} levels deep")


def _literal(token: _Token) -> Item | None:
    text = token.text
    if token.kind == "number":
        if len(text) > NUMBER_CHARS_MAX:
            raise ValueError(f"the number at character {token.position} is too long")
        return Item(Decimal(text), "decimal") if "." in text else Item(int(text), "integer")
    if token.kind == "string":
        return Item(_unquoted(text), "string")
    if token.kind in ("date", "time"):
        type_name = "time" if token.kind == "time" else "dateTime" if "T" in text else "date"
        value = text[1:].strip("T")
        if temporal.parse(value, type_name) is None:
            raise ValueError(f"{text} is not a valid {type_name}")
        return Item(value, type_name)
    return Item(text == "true", "boolean") if token.kind == "name" and text in ("true", "false") else None


class _Parser:
    """A precedence-climbing parser."""

    def __init__(self, tokens: list[_Token]) -> None:
        self._tokens, self._position, self._depth = tokens, 0, 0

    @property
    def next(self) -> _Token:
        return self._tokens[self._position]

    def unexpected(self) -> ValueError:
        if self.next.kind == "end":
            return ValueError("the expression is incomplete")
        return ValueError(f"unexpected {self.next.text[:40]!r} at character {self.next.position}")

    def expression(self, level: int) -> Node:
        self._depth += 1
        if self._depth > EXPRESSION_DEPTH_MAX:
            raise _too_deep()
        left = self._operand()
        while _PRECEDENCE.get(name := self.next.text, -1) >= level:
            self._position += 1
            if name in ("is", "as"):
                left = _node("call", name, left, self._type_name())
            else:
                left = _node("operator", name, left, self.expression(_PRECEDENCE[name] + 1))
        self._depth -= 1
        return left

    def _accept(self, symbol: str) -> bool:
        is_match = self.next.text == symbol
        self._position += is_match
        return is_match

    def _expect(self, symbol: str) -> None:
        if not self._accept(symbol):
            raise self.unexpected()

    def _operand(self) -> Node:
        if (sign := self.next.text) in ("+", "-"):
            self._position += 1
            zero = Node("literal", items=(Item(0, "integer"),))
            return _node("operator", sign, zero, self.expression(len(_LEVELS)))
        node = self._term()
        while True:
            if self._accept("."):
                node = self._invocation(node)
            elif self._accept("["):
                node = _node("operator", "[]", node, self.expression(0))
                self._expect("]")
            else:
                return node

    def _term(self) -> Node:
        if (item := _literal(self.next)) is not None:
            self._position += 1
            return Node("literal", items=(item,))
        if self._accept("("):
            node = self.expression(0)
            self._expect(")")
            return node
        if self._accept("{"):
            self._expect("}")
            return Node("literal")
        if self._accept("%"):
            return Node("variable", self._name(("quoted", "string")))
        if self._accept("$index"):
            return Node("index")
        return THIS if self._accept("$this") else self._invocation(THIS)

    def _name(self, quotes: tuple[str, ...] = ("quoted",)) -> str:
        token = self.next
        if token.kind != "name" and token.kind not in quotes:
            raise self.unexpected()
        self._position += 1
        return token.text if token.kind == "name" else _unquoted(token.text)

    def _type_name(self) -> Node:
        node = _node("member", self._name(), THIS)
        return _node("member", self._name(), node) if self._accept(".") else node

    def _invocation(self, focus: Node) -> Node:
        name = self._name()
        if not self._accept("("):
            return _node("member", name, focus)
        arguments: list[Node] = []
        while not self._accept(")"):
            if arguments:
                self._expect(",")
            arguments.append(self.expression(0))
        return _node("call", name, focus, *arguments)
