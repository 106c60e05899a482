"""The node's JSON-RPC interface over HTTP and WebSocket."""
