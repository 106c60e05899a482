"""Turn a function that signs an operation into a command, with its options, session and output.

    @app.command("revoke", epilog=example("consilium keys revoke 3a… --node demo/node-0 --wallet lee.wallet"))
    @signed(by=anybody)
    async def revoke(session: Session, key: KeyArgument) -> Answer:
        \"\"\"Permanently revoke one of the signer's own keys.\"\"\"
        done = await identity.revoke_key(session, key)
        return Answer({"key": key.hex(), **committed(done)}, f"key {key.hex()} is revoked")

The function performs the operation and returns the result. The decorator adds `--node`, `--json` and the signer's
options, and handles errors as `output.reporting` does. It parses all input and opens all wallets before it contacts the
node, except that it checks that the node responds before it prompts for a passphrase.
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
from consilium.appkit.cli.durations import resolve_durations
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
    """A wallet, and the identity that it signs for if that is not the wallet's own."""

    wallet: Wallet
    speaks_for: bytes | None = None


def anybody(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Sign with the wallet given by `--wallet`, or else as the institution of the node's folder."""
    if wallet_file is None:
        return Signer(node.institution(), speaks_for)
    return Signer(open_wallet(wallet_file, passphrase_file), speaks_for)


def person(
    node: Node,
    wallet_file: options.Wallet,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Sign with the wallet given by `--wallet`, which is required."""
    return Signer(open_wallet(wallet_file, passphrase_file), speaks_for)


def institution(node: Node) -> Signer:
    """Sign as the institution of the node's folder. There is no `--wallet` option."""
    return Signer(node.institution())


def nobody(node: Node) -> Signer:
    """Use a throwaway, unregistered wallet, for commands that only read."""
    return Signer(Wallet.create("onlooker"))


def onlooker(
    node: Node, wallet_file: options.Onlooker = None, passphrase_file: options.PassphraseFile = None
) -> Signer:
    """Use the wallet given by `--wallet` for a read-only command, so that it can show more names, or else a throwaway
    one.
    """
    return nobody(node) if wallet_file is None else Signer(open_wallet(wallet_file, passphrase_file))


READ_ONLY_SIGNERS: Final = (nobody, onlooker)
"""The signer functions of commands that do not change the ledger."""


# --- the decorator --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Made:
    """Marks a parameter whose value a function builds from its own options: `Annotated[Wallet, Made(newcomer)]`."""

    of: Callable[..., Any]


def signed(
    by: Callable[..., Signer],
) -> Callable[[Callable[Concatenate[Session, _P], Awaitable[Answer]]], Callable[..., None]]:
    """Return a decorator that turns an async function of a `Session` into a command.

    The function may also declare `report: Report` to print notes and partial results, `chosen: Node` for the
    selected node, and `find: FindNode` to reach other nodes.

    Args:
        by: Chooses the signer and declares the options for that: `anybody`, `person`, `institution` or a similar
            function.
    """

    def decorate(act: Callable[Concatenate[Session, _P], Awaitable[Answer]]) -> Callable[..., None]:
        perform: Callable[..., Awaitable[Answer]] = act
        own, signers = _parameters_after_first(act), _parameters_after_first(by)

        @wraps(act)
        def command(context: typer.Context, node: str, as_json: bool, **given: Any) -> None:
            with reporting(as_json, is_look_up=by in READ_ONLY_SIGNERS) as report:
                chosen = find_node(context, node)
                given |= {"report": report, "chosen": chosen, "find": context.obj}
                with asking_after(partial(_reach, chosen)):
                    values = {one.name: _value(one, given) for one in own}
                    signer = by(chosen, **{one.name: given[one.name] for one in signers})

                async def run() -> Answer:
                    async with chosen.connect() as (rpc, genesis):
                        # Wait for certification, so that the user's next command sees this result, even on another
                        # node.
                        session = Session(
                            rpc,
                            genesis,
                            signer.wallet,
                            clock_ms=wall_ms,
                            sender=signer.speaks_for,
                            certified=True,
                        )
                        return await perform(session, **await resolve_durations(session, values))

                report.answer(complete(run()))

        command.__annotations__ = {}  # typer must read the evaluated annotations of the signature
        command.__signature__ = _signature(own, signers, by not in READ_ONLY_SIGNERS)  # type: ignore[attr-defined]
        return command

    return decorate


unsigned = signed(by=nobody)
"""Turns a read-only function into a command that needs no wallet."""


def _reach(node: Node) -> None:
    """Check that the node responds. Raises `Refused` (`rpc.unreachable`, `rpc.timeout`) if it does not."""

    async def ask() -> None:
        async with node.connect() as (rpc, _):
            await rpc.status()

    asyncio.run(ask())


def _parameters_after_first(function: Callable[..., Any]) -> list[Parameter]:
    return list(signature(function, eval_str=True).parameters.values())[1:]


def _options(parameter: Parameter) -> list[Parameter]:
    """Return the command-line options behind a parameter: usually the parameter itself."""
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
    """Build the command's signature in the order of its help page.

    The order is: the node, required signer options, the command's own options, optional signer options, and
    keyword-only parameters. The optional parts of a required `Made` parameter follow the command's other options.
    An option that is declared twice appears once.
    """
    placed = {one.name: (4 if _is_optional(one) else 1, one) for one in signers}
    for parameter in own:
        for one in _options(parameter):
            is_left = _is_optional(one) and not _is_optional(parameter)
            place = 5 if parameter.kind is Parameter.KEYWORD_ONLY else 3 if is_left else 2
            placed.setdefault(one.name, (place, one))
    first = [_option("context", typer.Context), _option("node", options.Node)]
    between = [one for _, one in sorted(placed.values(), key=lambda pair: pair[0])]
    last = [_option("as_json", options.Json, default=False), _option("long", options.Long, default=False)]
    if is_signed and any(_takes_identity(one) for parameter in own for one in _options(parameter)):
        last.insert(0, _option("yes", options.Yes, default=False))
    return Signature([_typed(one) for one in (*first, *between, *last)])


def _takes_identity(parameter: Parameter) -> bool:
    """Return whether the parameter takes an identity, which the user may give by name."""
    marks = getattr(parameter.annotation, "__metadata__", ())
    return any(getattr(one, "parser", None) is identity_id for one in marks)


def _typed(parameter: Parameter) -> Parameter:
    """Declare a parsed argument as `str`, because help shows its type and the user types text."""
    annotation = parameter.annotation
    for mark in getattr(annotation, "__metadata__", ()):
        if isinstance(mark, ArgumentInfo) and mark.parser is not None:
            annotation = Annotated[str, mark]
    return parameter.replace(kind=Parameter.KEYWORD_ONLY, annotation=annotation)


def _is_optional(parameter: Parameter) -> bool:
    return parameter.default is not Parameter.empty


def _option(name: str, annotation: Any, default: Any = Parameter.empty) -> Parameter:
    return Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


# --- results ----------------------------------------------------------------------------------------------------------


def committed(done: Committed) -> dict[str, Any]:
    """Return a committed transaction's id, block height and block time for JSON output."""
    return {"transaction": done.id.hex(), "height": done.height, "time_ms": done.time_ms}


@dataclass(frozen=True, slots=True)
class SecondSignature:
    """The co-signature of an operation that needs two signers: a signer who is present, or a path for a draft."""

    signer: Signer | None
    draft: Path | None

    async def submit(
        self, session: Session, operation: str, body: codec.Wire, about: dict[str, Any], words: str
    ) -> Answer:
        """Submit the operation, or write a draft for the co-signer. The result is `about` plus the outcome."""
        if self.draft is not None:
            write_new(self.draft, attestation.draft_to_json(attestation.drafted(session, operation, body)))
            drafted = {"draft": str(self.draft), "operation": operation}
            return Answer(
                {**about, **drafted}, f"draft written to {self.draft}: the co-signer must now sign it"
            )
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
"""A parameter annotation that adds the co-signer's options to a command."""
