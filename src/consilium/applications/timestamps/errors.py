"""The errors of the timestamps application."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_DATA: Final = Refusal(
    "timestamps.bad_data",
    "The data is wrong: the file differs from the one that was timestamped.",
    "Find the original file. To timestamp the new contents, move the old proof away or use `--force`.",
)
BAD_PATH: Final = Refusal(
    "timestamps.bad_path",
    "The path is wrong: the proof does not lead from the file's hash to a root on the ledger.",
    "Get an unchanged copy of the proof.",
)
BAD_PROOF: Final = Refusal(
    "timestamps.bad_proof",
    "The proof file is damaged, or is not a timestamp proof that this version can read.",
    "Get an unchanged copy of the proof, or use a newer version of this program.",
)
MISSING_FILE: Final = Refusal(
    "timestamps.missing_file",
    "A folder has a proof, but not the file that it belongs to.",
    "Restore the file. If it was renamed or deleted on purpose, rename or delete its proof too.",
)
NOT_WITNESSED: Final = Refusal(
    "timestamps.not_witnessed",
    "The proof has no path to a cosigned checkpoint, so a witness policy cannot verify it.",
    "Run `consilium timestamps extend` after the network's next checkpoint.",
)

REFUSALS: Final = declared(BAD_DATA, BAD_PATH, BAD_PROOF, MISSING_FILE, NOT_WITNESSED)
