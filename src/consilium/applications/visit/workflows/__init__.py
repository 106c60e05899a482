"""Tasks that combine the ledger, the appointment store and the chart."""
