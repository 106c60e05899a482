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
from typing import Annotated, Any, Concatenate, Final

import typer
from typer.models import ArgumentInfo

from consilium.appkit.cli import options
from consilium.appkit.cli.durations import resolve_durations
from consilium.appkit.cli.inputs import asking_after, identity_id, open_wallet, open_wallet_to_change, wall_ms
from consilium.appkit.cli.nodes import FindNode, Node, find_node
from consilium.appkit.cli.output import Answer, Report, reporting
from consilium.client.operations.identity import attestation
from consilium.client.request_keys import cosigner
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.user_files import write_new
from consilium.client.wallet import Wallet
from consilium.config.command_wallets import following_key_changes
from consilium.ledger import codec

# --- who signs ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Signer:
    """A wallet, and the identity that it signs for if that is not the wallet's own.

    `save_change` stores the changes from one state of the wallet to another, if the wallet can be changed.
    """

    wallet: Wallet
    speaks_for: bytes | None = None
    save_change: Callable[[Wallet, Wallet], object] | None = None


def anybody(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Sign with the wallet given by `--wallet`, or else as the institution of the node's folder."""
    if wallet_file is None:
        return Signer(node.institution(), speaks_for)
    wallet, save_change = open_wallet_to_change(wallet_file, passphrase_file)
    return Signer(wallet, speaks_for, save_change)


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


def signed[**P](
    by: Callable[..., Signer],
) -> Callable[[Callable[Concatenate[Session, P], Awaitable[Answer]]], Callable[..., None]]:
    """Return a decorator that turns an async function of a `Session` into a command.

    The function may also declare `report: Report` to print notes and partial results, `chosen: Node` for the
    selected node, `find: FindNode` to reach other nodes, and `signer: Signer` to change the wallet.

    Args:
        by: Chooses the signer and declares the options for that: `anybody`, `person`, `institution` or a similar
            function.
    """

    def decorate(act: Callable[Concatenate[Session, P], Awaitable[Answer]]) -> Callable[..., None]:
        perform: Callable[..., Awaitable[Answer]] = act
        own_parameters, signer_parameters = _parameters_after_first(act), _parameters_after_first(by)

        @wraps(act)
        def command(context: typer.Context, node: str, as_json: bool, **arguments: Any) -> None:
            with reporting(as_json, is_look_up=by in READ_ONLY_SIGNERS) as report, following_key_changes():
                selected_node = find_node(context, node)
                arguments |= {"report": report, "chosen": selected_node, "find": context.obj}
                with asking_after(partial(_reach, selected_node)):
                    values = {
                        parameter.name: _value(parameter, arguments)
                        for parameter in own_parameters
                        if parameter.annotation is not Signer
                    }
                    signer = by(
                        selected_node,
                        **{parameter.name: arguments[parameter.name] for parameter in signer_parameters},
                    )
                values |= {
                    parameter.name: signer for parameter in own_parameters if parameter.annotation is Signer
                }

                async def run() -> Answer:
                    async with selected_node.connect() as (rpc, genesis):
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

                report.answer(asyncio.run(run()))

        command.__annotations__ = {}  # typer must read the evaluated annotations of the signature
        command.__signature__ = _signature(own_parameters, signer_parameters, by not in READ_ONLY_SIGNERS)  # type: ignore[attr-defined]
        return command

    return decorate


unsigned = signed(by=nobody)
"""Turns a read-only function into a command that needs no wallet."""


def _reach(node: Node) -> None:
    """Check that the node responds. Raises `Refused` (`rpc.unreachable`, `rpc.timeout`) if it does not."""

    async def request_status() -> None:
        async with node.connect() as (rpc, _):
            await rpc.status()

    asyncio.run(request_status())


def _parameters_after_first(function: Callable[..., Any]) -> list[Parameter]:
    return list(signature(function, eval_str=True).parameters.values())[1:]


def _options(parameter: Parameter) -> list[Parameter]:
    """Return the command-line options that supply a parameter's value.

    A `Made` parameter has the options of its builder function, an injected parameter has none, and any other parameter
    is its own option.
    """
    builder = _builder_of(parameter)
    if builder is not None:
        return list(signature(builder.of, eval_str=True).parameters.values())
    return [] if parameter.annotation in (Report, Node, FindNode, Signer) else [parameter]


def _value(parameter: Parameter, arguments: Mapping[str, Any]) -> Any:
    builder = _builder_of(parameter)
    if builder is None:
        return arguments[parameter.name]
    return builder.of(**{option.name: arguments[option.name] for option in _options(parameter)})


def _builder_of(parameter: Parameter) -> Made | None:
    metadata = getattr(parameter.annotation, "__metadata__", ())
    return next((marker for marker in metadata if isinstance(marker, Made)), None)


def _signature(
    own_parameters: Sequence[Parameter], signer_parameters: Sequence[Parameter], is_signed: bool
) -> Signature:
    """Build the command's signature in the order of its help page.

    The order is: the node, required signer options, the command's own options, optional signer options, and
    keyword-only parameters. The optional parts of a required `Made` parameter follow the command's other options.
    An option that is declared twice appears once.
    """
    ranked_options = {option.name: (4 if _is_optional(option) else 1, option) for option in signer_parameters}
    for parameter in own_parameters:
        for option in _options(parameter):
            is_optional_part = _is_optional(option) and not _is_optional(parameter)
            rank = 5 if parameter.kind is Parameter.KEYWORD_ONLY else 3 if is_optional_part else 2
            ranked_options.setdefault(option.name, (rank, option))
    leading_options = [_option("context", typer.Context), _option("node", options.Node)]
    middle_options = [option for _, option in sorted(ranked_options.values(), key=lambda pair: pair[0])]
    trailing_options = [
        _option("as_json", options.Json, default=False),
        _option("long", options.Long, default=False),
    ]
    if (
        is_signed
        and "yes" not in ranked_options
        and any(_takes_identity(option) for parameter in own_parameters for option in _options(parameter))
    ):
        trailing_options.insert(0, _option("yes", options.Yes, default=False))
    return Signature(
        [_as_text_argument(option) for option in (*leading_options, *middle_options, *trailing_options)]
    )


def _takes_identity(parameter: Parameter) -> bool:
    """Return whether the parameter takes an identity, which the user may give by name."""
    metadata = getattr(parameter.annotation, "__metadata__", ())
    return any(getattr(declaration, "parser", None) is identity_id for declaration in metadata)


def _as_text_argument(parameter: Parameter) -> Parameter:
    """Declare a parsed argument as `str`, because help shows its type and the user types text."""
    annotation = parameter.annotation
    for declaration in getattr(annotation, "__metadata__", ()):
        if isinstance(declaration, ArgumentInfo) and declaration.parser is not None:
            annotation = Annotated[str, declaration]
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
        self, session: Session, operation: str, body: codec.Wire, json_fields: dict[str, Any], message: str
    ) -> Answer:
        """Submit the operation, or write a draft for the co-signer. The result is `json_fields` plus the outcome."""
        if self.draft is not None:
            write_new(self.draft, attestation.draft_to_json(attestation.drafted(session, operation, body)))
            draft_fields = {"draft": str(self.draft), "operation": operation}
            return Answer(
                {**json_fields, **draft_fields},
                f"draft written to {self.draft}: the co-signer must now sign it",
            )
        if self.signer is not None:
            wallet = await cosigner(session, self.signer.wallet)
            body = attestation.attested(session, operation, body, wallet, self.signer.speaks_for)
        outcome = await session.act(operation, body)
        return Answer({**json_fields, **committed(outcome)}, message)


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
