"""`consilium witnesses`: create the signing key of a node's transparency log, and audit the checkpoints that nodes
publish.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.naming import Whole
from consilium.appkit.cli.output import Answer, example, plural
from consilium.appkit.cli.parameters import argument, variant
from consilium.appkit.cli.runner import reported
from consilium.client.user_files import read_given
from consilium.client.witnessing.checkpoints import LOG_KEY, Checkpoint, VerifierKey, origin_of
from consilium.client.witnessing.policy import read_policy
from consilium.client.witnessing.publications import Publication, PublicationsPage, require_consistent
from consilium.client.witnessing.time_authority import CERTIFICATES_BYTES_MAX, verify_timestamp
from consilium.config.layout import node_config
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.files import create_node_key, exists, load_node_key

PAGE_BYTES_MAX: Final = 32 * 1024 * 1024

app = group()


@app.command("key", epilog=example("consilium witnesses key --node demo/node-0"))
@reported
def key(folder: options.NodeFolder) -> Answer:
    """Show the origin and the key that a witness needs to accept this node's log. Create the key if there is none."""
    config = node_config(folder)
    if not config.witnesses.origin:
        raise Refused(
            "config.invalid_value", "[witnesses] origin: set it first, such as north.example.org/consilium"
        )
    origin = origin_of(config.witnesses.origin, ceremony.read_genesis(config.genesis_path).chain_id)
    path = config.folder / config.witnesses.log_key_file
    is_new = not exists(path)
    try:
        signing_key = create_node_key(path) if is_new else load_node_key(path)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
    verifier = VerifierKey(origin, LOG_KEY, signing_key.public)
    lines = [
        *([f"Created {path}."] if is_new else []),
        f"Origin: {origin}",
        "Policy line:",
        f"log {verifier}",
    ]
    return Answer({"origin": origin, "key": str(verifier), "created": is_new}, Whole("\n".join(lines)))


@app.command(
    "check", epilog=example("consilium witnesses check north.json south.json --policy witnesses.policy")
)
@reported
def check(
    files: Annotated[list[Path], argument("FILE…", "Publications, as nodes serve them at /checkpoints.")],
    policy_file: Annotated[Path, variant(options.Policy, "The witness policy.")],
    ca_file: options.TimestampCa = None,
) -> Answer:
    """Verify published checkpoints offline, and check that all institutions signed the same root for each size.

    Exit status 1 means that a signature is invalid, or that two checkpoints contradict each other.
    """
    policy = read_policy(policy_file)
    ca_certificates = None if ca_file is None else read_given(ca_file, CERTIFICATES_BYTES_MAX)
    checkpoints, cosigned_origins, timestamp_count = [], [], 0
    for file in files:
        for publication in _publications(file):
            try:
                checkpoint = Checkpoint.parse(publication.checkpoint)
                policy.require_log(checkpoint)
                if policy.cosigned(checkpoint) is not None:
                    cosigned_origins.append(checkpoint.origin)
                if ca_certificates is not None and publication.timestamp is not None:
                    verify_timestamp(publication.timestamp, checkpoint.body, ca_certificates)
                    timestamp_count += 1
            except Refused as error:
                raise Refused(error.code, f"{file}, size {publication.size}: {error.words}") from None
            checkpoints.append(checkpoint)
    compared_count = require_consistent(checkpoints)
    unseen_logs = sorted({log.name for log in policy.logs} - set(cosigned_origins))
    lines = [
        f"Verified {plural(len(checkpoints), 'checkpoint')} ({len(cosigned_origins)} with a quorum of witnesses) and "
        f"{plural(timestamp_count, 'timestamp')}. The logs share {plural(compared_count, 'size')}, "
        "and no roots differ.",
        *(f"Warning: these files have no cosigned checkpoint of the log {origin}." for origin in unseen_logs),
        *(
            ["Remove unused logs from the policy: their keys could sign a forged history."]
            * bool(unseen_logs)
        ),
    ]
    json_output = {
        "checkpoints": len(checkpoints),
        "cosigned": len(cosigned_origins),
        "timestamps": timestamp_count,
    }
    return Answer(
        json_output | {"compared": compared_count, "unseen_logs": unseen_logs}, Whole("\n".join(lines))
    )


def _publications(file: Path) -> list[Publication]:
    try:
        return msgspec.json.decode(read_given(file, PAGE_BYTES_MAX), type=PublicationsPage).publications
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("witness.malformed", f"{file} is not a page of publications") from None
