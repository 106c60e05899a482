"""The accounting as a table stands in `client.acts.accounting_export`. Programs know it by this name, which stays."""

from __future__ import annotations

from consilium.client.acts.accounting_export import (
    COLUMNS as COLUMNS,
    NO_NAMES as NO_NAMES,
    RECEIPTS_FOLDER as RECEIPTS_FOLDER,
    SUMMARY as SUMMARY,
    Names as Names,
    category_of as category_of,
    instant as instant,
    receipt_file as receipt_file,
    rows as rows,
    to_csv as to_csv,
)
