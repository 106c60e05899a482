"""Clinical decision support: check medication orders and preventive care against a chart, and return cards.

The caller supplies the records that its reader may see. Every check returns at least one card, which states what was
not checked. This is not a certified medical device.
"""

from consilium.formats.decision_support.cards import Card, ChartRecord, Rule
from consilium.formats.decision_support.chart import RESOURCE_TYPES, Chart
from consilium.formats.decision_support.checks import (
    ORDER_TYPES,
    check_orders,
    check_patient,
    check_schedule,
    not_checked,
)
from consilium.formats.decision_support.rule_files import check_cells, read_rules
from consilium.formats.decision_support.rules import Rules

__all__ = [
    "ORDER_TYPES",
    "RESOURCE_TYPES",
    "Card",
    "Chart",
    "ChartRecord",
    "Rule",
    "Rules",
    "check_cells",
    "check_orders",
    "check_patient",
    "check_schedule",
    "not_checked",
    "read_rules",
]
