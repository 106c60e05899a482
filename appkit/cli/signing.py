"""Acts that somebody signs, as commands: their options, their session, and what people and programs are answered.

    @app.command("revoke", epilog=example("consilium keys revoke 3a… --node demo/node-0 --wallet lee.wallet"))
    @signed(by=anybody)
    async def revoke(session: Session, key: KeyArgument) -> Answer:
        \"\"\"End one of the signer's own keys, for ever.\"\"\"
        done = await identity.revoke_key(session, key)
        return Answer({"key": key.hex(), **committed(done)}, f"key {key.hex()} speaks no more")

The function does it and says what came of it. `--node`, `--json` and what it takes to sign are added to its own
options, and what is refused ends as `output.reporting` says. Everything given is read and every wallet opened before a
node is asked anything; but where a passphrase has to be typed, the node answers first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial, wraps
from inspect import Parameter, Signature, signature
from pathlib import Path
from typing import Annotated, Any, Concatenate, Final, ParamSpec

import typer
from typer.models import ArgumentInfo

from consilium.appkit.cli import options
from consilium.appkit.cli.durations import counted
from consilium.appkit.cli.inputs import asking_after, identity_id, open_wallet, wall_ms
from consilium.appkit.cli.nodes import FindNode, Node, find_node
from consilium.appkit.cli.output import Answer, Report, reporting
from consilium.appkit.cli.runner import complete
from consilium.client.operations.identity import attestation
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.user_files import write_new
from consilium.client.wallet import Wallet
from consilium.ledger import codec

_P = ParamSpec("_P")


# --- who signs ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Signer:
    """A wallet, and whom its key speaks for where that is not the wallet's own identity."""

    wallet: Wallet
    speaks_for: bytes | None = None


def anybody(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Whose wallet is named, else the institution of the node's folder."""
    if wallet_file is None:
        return Signer(node.institution(), speaks_for)
    return Signer(open_wallet(wallet_file, passphrase_file), speaks_for)


def person(
    node: Node,
    wallet_file: options.Wallet,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Whose wallet is named: there is no other."""
    return Signer(open_wallet(wallet_file, passphrase_file), speaks_for)


def institution(node: Node) -> Signer:
    """The institution of the node's folder, and nobody else."""
    return Signer(node.institution())


def nobody(node: Node) -> Signer:
    """For who only looks: a wallet that nobody knows."""
    return Signer(Wallet.create("onlooker"))


def onlooker(
    node: Node, wallet_file: options.Onlooker = None, passphrase_file: options.PassphraseFile = None
) -> Signer:
    """As `nobody`, or whose wallet is named: to them more people have names."""
    return nobody(node) if wallet_file is None else Signer(open_wallet(wallet_file, passphrase_file))


LOOKERS: Final = (nobody, onlooker)
"""Who does nothing on the ledger."""


# --- the decorator --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Made:
    """Marks a parameter that is made of options, those that the function takes: `Annotated[Wallet, Made(newcomer)]`."""

    of: Callable[..., Any]


def signed(
    by: Callable[..., Signer],
) -> Callable[[Callable[Concatenate[Session, _P], Awaitable[Answer]]], Callable[..., None]]:
    """Make a command of an act. `by` says who signs, and takes the options that tell it: `anybody`, `person`,
    `institution`, or a function like these. An act that takes `report: Report` can say what stands on the way,
    one that takes `chosen: Node` knows what else is at hand there, and with `find: FindNode` it reaches other nodes."""

    def decorate(act: Callable[Concatenate[Session, _P], Awaitable[Answer]]) -> Callable[..., None]:
        perform: Callable[..., Awaitable[Answer]] = act
        own, signers = _behind_the_first(act), _behind_the_first(by)

        @wraps(act)
        def command(context: typer.Context, node: str, as_json: bool, **given: Any) -> None:
            with reporting(as_json, is_look_up=by in LOOKERS) as report:
                chosen = find_node(context, node)
                given |= {"report": report, "chosen": chosen, "find": context.obj}
                with asking_after(partial(_reach, chosen)):
                    values = {one.name: _value(one, given) for one in own}
                    signer = by(chosen, **{one.name: given[one.name] for one in signers})

                async def run() -> Answer:
                    async with chosen.connect() as (rpc, genesis):
                        # Who types the next command, perhaps at another node, is to find what this one did.
                        session = Session(
                            rpc,
                            genesis,
                            signer.wallet,
                            clock_ms=wall_ms,
                            sender=signer.speaks_for,
                            certified=True,
                        )
                        return await perform(session, **await counted(session, values))

                report.answer(complete(run()))

        command.__annotations__ = {}  # the signature has them, of all options, evaluated
        command.__signature__ = _signature(own, signers, by not in LOOKERS)  # type: ignore[attr-defined]
        return command

    return decorate


unsigned = signed(by=nobody)
"""Makes a command of a look-up, which needs no wallet."""


def _reach(node: Node) -> None:
    """Raises Refused `rpc.unreachable`, `rpc.timeout` where it does not answer."""

    async def ask() -> None:
        async with node.connect() as (rpc, _):
            await rpc.status()

    asyncio.run(ask())


def _behind_the_first(function: Callable[..., Any]) -> list[Parameter]:
    return list(signature(function, eval_str=True).parameters.values())[1:]


def _options(parameter: Parameter) -> list[Parameter]:
    """What a parameter is made of: itself, as a rule."""
    made = _made(parameter)
    if made is not None:
        return list(signature(made.of, eval_str=True).parameters.values())
    return [] if parameter.annotation in (Report, Node, FindNode) else [parameter]


def _value(parameter: Parameter, given: Mapping[str, Any]) -> Any:
    made = _made(parameter)
    if made is None:
        return given[parameter.name]
    return made.of(**{one.name: given[one.name] for one in _options(parameter)})


def _made(parameter: Parameter) -> Made | None:
    marks = getattr(parameter.annotation, "__metadata__", ())
    return next((one for one in marks if isinstance(one, Made)), None)


def _signature(own: Sequence[Parameter], signers: Sequence[Parameter], is_signed: bool) -> Signature:
    """What the command line takes, in the order of its help: the node, the signer that must be named, the command's own
    options, the signer's others, and those of parameters behind a `*`. A parameter that is made of options and has no
    default leaves those that may be left out behind the other own ones. What two take is one option."""
    placed = {one.name: (4 if _is_optional(one) else 1, one) for one in signers}
    for parameter in own:
        for one in _options(parameter):
            is_left = _is_optional(one) and not _is_optional(parameter)
            place = 5 if parameter.kind is Parameter.KEYWORD_ONLY else 3 if is_left else 2
            placed.setdefault(one.name, (place, one))
    first = [_option("context", typer.Context), _option("node", options.Node)]
    between = [one for _, one in sorted(placed.values(), key=lambda pair: pair[0])]
    last = [_option("as_json", options.Json, default=False), _option("long", options.Long, default=False)]
    if is_signed and any(_names_somebody(one) for parameter in own for one in _options(parameter)):
        last.insert(0, _option("yes", options.Yes, default=False))
    return Signature([_typed(one) for one in (*first, *between, *last)])


def _names_somebody(parameter: Parameter) -> bool:
    """Whether it takes an identity, which may be given by its name."""
    marks = getattr(parameter.annotation, "__metadata__", ())
    return any(getattr(one, "parser", None) is identity_id for one in marks)


def _typed(parameter: Parameter) -> Parameter:
    """Help shows an argument's type: people type text, whatever the `parser` makes of it."""
    annotation = parameter.annotation
    for mark in getattr(annotation, "__metadata__", ()):
        if isinstance(mark, ArgumentInfo) and mark.parser is not None:
            annotation = Annotated[str, mark]
    return parameter.replace(kind=Parameter.KEYWORD_ONLY, annotation=annotation)


def _is_optional(parameter: Parameter) -> bool:
    return parameter.default is not Parameter.empty


def _option(name: str, annotation: Any, default: Any = Parameter.empty) -> Parameter:
    return Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


# --- what came of it ------------------------------------------------------------------------------------------------


def committed(done: Committed) -> dict[str, Any]:
    """Where it is in the chain, as JSON."""
    return {"transaction": done.id.hex(), "height": done.height, "time_ms": done.time_ms}


@dataclass(frozen=True, slots=True)
class SecondSignature:
    """What an act that takes two needs beside its sender's: somebody's signature here and now, or a draft for them."""

    signer: Signer | None
    draft: Path | None

    async def submit(
        self, session: Session, operation: str, body: codec.Wire, about: dict[str, Any], words: str
    ) -> Answer:
        """Submit the act, or write it down for the other. The answer is `about` it, with what became of it."""
        if self.draft is not None:
            write_new(self.draft, attestation.draft_to_json(attestation.drafted(session, operation, body)))
            drafted = {"draft": str(self.draft), "operation": operation}
            return Answer({**about, **drafted}, f"written to {self.draft}: the other signs it")
        if self.signer is not None:
            body = attestation.attested(session, operation, body, self.signer.wallet, self.signer.speaks_for)
        done = await session.act(operation, body)
        return Answer({**about, **committed(done)}, words)


def _second(
    second_wallet: options.SecondWallet = None,
    second_passphrase_file: options.SecondPassphraseFile = None,
    second_as: options.SecondAs = None,
    draft: options.Draft = None,
) -> SecondSignature:
    if second_wallet is None:
        return SecondSignature(None, draft)
    return SecondSignature(Signer(open_wallet(second_wallet, second_passphrase_file), second_as), draft)


Second = Annotated[SecondSignature, Made(_second)]
"""Of a parameter: the options of whoever signs beside the sender."""
