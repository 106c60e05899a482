"""Link two tables with Splink, trained on the true answers. `splink_peer.py` runs this with Splink's packages.

The standard input has the queries and the registrations as JSON. The output lists each pair whose probability reaches
the threshold in the first argument.
"""

from __future__ import annotations

import json
import sys
from importlib import import_module
from typing import Any, Final

RANDOM_PAIRS: Final = 300_000
BLOCKING_COLUMNS: Final = (
    ("given", "family"),
    ("born",),
    ("street",),
    ("postal_code", "given"),
    ("postal_code", "family"),
    ("telephone",),
    ("national_number",),
)


def _comparisons(columns: set[str]) -> list[Any]:
    library = import_module("splink.comparison_library")
    comparisons = {
        **{column: library.NameComparison(column) for column in ("given", "family")},
        **{
            column: library.LevenshteinAtThresholds(column, [1, 2])
            for column in ("born", "street", "postal_code", "national_number")
        },
        **{
            column: library.ExactMatch(column).configure(term_frequency_adjustments=True)
            for column in ("city", "sex", "suffix", "birth_order", "telephone")
        },
    }
    return [comparison for column, comparison in comparisons.items() if column in columns]


def main() -> None:
    """Print the probability, the person who was asked for and the candidate of each likely pair."""
    splink, pyarrow = import_module("splink"), import_module("pyarrow")
    asked, registered = json.load(sys.stdin)
    columns = {column for row in registered for column, text in row.items() if text}
    schema = pyarrow.schema([(column, pyarrow.string()) for column in sorted(columns)])
    database = splink.DuckDBAPI()
    # Splink puts the table whose name sorts first on the left of each pair.
    tables = [
        database.register(pyarrow.Table.from_pylist(rows, schema), dataset_display_name=name)
        for name, rows in (("asked", asked), ("registered", registered))
    ]
    settings = splink.SettingsCreator(
        link_type="link_only",
        probability_two_random_records_match=1 / len(registered),
        comparisons=_comparisons(columns),
        blocking_rules_to_generate_predictions=[
            splink.block_on(*block) for block in BLOCKING_COLUMNS if columns.issuperset(block)
        ],
    )
    linker = splink.Linker(tables, settings, log_level="ERROR")
    linker.training.estimate_u_using_random_sampling(max_pairs=RANDOM_PAIRS, seed=1)
    linker.training.estimate_m_from_label_column("person")
    predictions = linker.inference.predict(threshold_match_probability=float(sys.argv[1]))
    pairs = predictions.as_duckdbpyrelation().select("match_probability, unique_id_l, unique_id_r").fetchall()
    print(json.dumps(pairs))


if __name__ == "__main__":
    main()
