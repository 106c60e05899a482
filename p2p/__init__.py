"""The peer-to-peer transport: framing, mutual TLS, peers and the mesh."""
