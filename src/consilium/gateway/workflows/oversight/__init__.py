"""The routes behind the operator's console and the auditor's workspace (ADR 181)."""
