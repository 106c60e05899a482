"""SQL on FHIR v2: a ViewDefinition turns FHIR resources into the rows of a table.

view = views.read(raw)
rows = list(views.run(view, resources))
"""

from consilium.formats.views.definition import Column, View, read, view_of
from consilium.formats.views.deidentification import Deidentifier, require_deidentified
from consilium.formats.views.limits import VIEW_BYTES_MAX, Budget
from consilium.formats.views.output import cell_text
from consilium.formats.views.runner import Row, rows_of, run

__all__ = [
    "VIEW_BYTES_MAX",
    "Budget",
    "Column",
    "Deidentifier",
    "Row",
    "View",
    "cell_text",
    "read",
    "require_deidentified",
    "rows_of",
    "run",
    "view_of",
]
