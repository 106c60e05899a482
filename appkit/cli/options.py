"""The options that many commands have, each in one place: what it is called, what it takes, what its help says.

Commands name them as annotations: `patient: options.Patient`. An option of one command stands with that command. The
`parser` reads what was typed: a command gets an id as bytes, a time in milliseconds. If a command needs one of
these flags with another help text or type, it declares a `parameters.variant`.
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
        "--node DIR|URL", "The node to talk to: its folder, or its RPC's address.", envvar="CONSILIUM_NODE"
    ),
]
NodeFolder = Annotated[Path, option("--node DIR", "The node's folder.", envvar="CONSILIUM_NODE")]
Genesis = Annotated[Path, option("--genesis FILE", "The network's genesis file.")]
OutFile = Annotated[Path, option("--out FILE", "Where it goes.", parser=free_path)]
OutFolder = Annotated[Path, option("--out DIR", "Where the records go.")]
Json = Annotated[bool, option("--json", "Print one JSON value on standard output.")]
Long = Annotated[bool, option("--long", "Show ids whole, and not as names or by their first digits.")]
Yes = Annotated[bool, option("--yes", "Do not ask whether the names that were given mean the right ones.")]
PassphraseFile = Annotated[
    Path | None,
    option(
        "--passphrase-file FILE",
        f"The wallet's passphrase, in a file of mode 0600. Else {PASSPHRASE_VARIABLE}, else you are asked.",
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
        "Who looks: institutions name their staff to patients, and guests go by what you called them.",
    ),
]
As = Annotated[
    bytes | None,
    option(
        "--as ID",
        "Whom the wallet's key speaks for, where it was added later: a shift, a new key.",
        parser=identity_id,
    ),
]
SecondWallet = Annotated[
    Path | None,
    option(
        "--second-wallet FILE",
        "Who signs beside, here and now, with the passphrase of --second-passphrase-file.",
    ),
]
SecondPassphraseFile = Annotated[
    Path | None, option("--second-passphrase-file FILE", "As --passphrase-file.")
]
SecondAs = Annotated[
    bytes | None, option("--second-as ID", "As --as, of the second signature.", parser=identity_id)
]
Draft = Annotated[
    Path | None,
    option("--draft FILE", "Submit nothing: write what the other is to sign (`consilium attestation sign`)."),
]
Patient = Annotated[bytes, option("--patient ID", "The patient's id.", parser=identity_id)]
Until = Annotated[
    int,
    option(
        "--until TIME", "30d, 12h, a date (its end, UTC), or 2026-12-31T18:00:00+01:00.", parser=time_from_now
    ),
]
Custodian = Annotated[
    list[str] | None,
    option(
        "--custodian DIR|URL",
        "A custodian's node, or a cluster's folder for all its nodes; may be given again.",
        show_default="all custodians, through --node",
    ),
]
