"""Options that many commands share.

A command uses one as an annotation: `patient: options.Patient`. The option's `parser` converts the text, so the
command receives ids as bytes and times as milliseconds. To change the help text or type, use `parameters.variant`.
Declare an option that only one command needs in that command.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE, identifier, identity_id, time_from_now
from consilium.appkit.cli.parameters import argument, option
from consilium.client.user_files import free_path

Node = Annotated[
    str,
    option(
        "--node DIR|URL", "The node to connect to: its folder or its RPC address.", envvar="CONSILIUM_NODE"
    ),
]
NodeFolder = Annotated[Path, option("--node DIR", "The node's folder.", envvar="CONSILIUM_NODE")]
Genesis = Annotated[Path, option("--genesis FILE", "The network's genesis file.")]
Policy = Annotated[
    Path | None,
    option(
        "--policy FILE",
        "A witness policy. The proof must then lead to a checkpoint that its witnesses cosigned.",
    ),
]
TimestampCa = Annotated[
    Path | None,
    option(
        "--timestamp-ca FILE", "Also verify RFC 3161 timestamps, with the root certificates in this PEM file."
    ),
]
OutFile = Annotated[Path, option("--out FILE", "The file to write.", parser=free_path)]
OutFolder = Annotated[Path, option("--out DIR", "The folder to write the records to.")]
Json = Annotated[bool, option("--json", "Print one JSON value on standard output.")]
Long = Annotated[bool, option("--long", "Show full ids instead of names or prefixes.")]
Yes = Annotated[bool, option("--yes", "Do not ask for confirmation of the identities that names resolve to.")]
FileInChart = Annotated[
    bool,
    option(
        "--file-in-chart",
        "Also file this in the patient's chart, unless they have declined. The institution's gateway records it.",
    ),
]
PassphraseFile = Annotated[
    Path | None,
    option(
        "--passphrase-file FILE",
        "A file (mode 0600) with the wallet's passphrase. Without it, the command reads "
        f"{PASSPHRASE_VARIABLE} or prompts.",
    ),
]
Consent = Annotated[bytes, argument("CONSENT", "The consent's id.", parser=identifier("a consent's id"))]
Wallet = Annotated[Path, option("--wallet FILE", "The wallet that signs.")]
Signer = Annotated[
    Path | None,
    option("--wallet FILE", "The wallet that signs.", show_default="the institution of the node's folder"),
]
Onlooker = Annotated[
    Path | None,
    option(
        "--wallet FILE",
        "Your wallet. With it, the output shows staff names and the names you gave to share-link recipients.",
    ),
]
As = Annotated[
    bytes | None,
    option(
        "--as ID",
        "The identity to sign for, if the wallet holds a key that was added later (a shift key or a "
        "replacement).",
        parser=identity_id,
    ),
]
SecondWallet = Annotated[
    Path | None,
    option(
        "--second-wallet FILE",
        "The co-signer's wallet. Its passphrase comes from --second-passphrase-file.",
    ),
]
SecondPassphraseFile = Annotated[
    Path | None, option("--second-passphrase-file FILE", "A file with the co-signer's passphrase.")
]
SecondAs = Annotated[
    bytes | None, option("--second-as ID", "Like --as, for the co-signer.", parser=identity_id)
]
Draft = Annotated[
    Path | None,
    option(
        "--draft FILE",
        "Do not submit. Write a draft for the co-signer to sign with `consilium attestation sign`.",
    ),
]
Patient = Annotated[bytes, option("--patient ID", "The patient's id.", parser=identity_id)]
Until = Annotated[
    int,
    option(
        "--until TIME",
        "The end time: 30d, 12h, a date (end of day, UTC), or 2026-12-31T18:00:00+01:00.",
        parser=time_from_now,
    ),
]
Custodian = Annotated[
    list[str] | None,
    option(
        "--custodian DIR|URL",
        "A custodian's node, or a cluster folder for all of its nodes. Repeatable.",
        show_default="all custodians, through --node",
    ),
]
