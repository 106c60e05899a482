"""Messages and requests between nodes, apart from consensus votes."""
