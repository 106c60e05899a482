"""`scripts/cases`: cases with known answers, replayed on a real network by the adapter of their application."""
