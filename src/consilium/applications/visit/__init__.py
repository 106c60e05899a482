"""Video visits: booking, joining and settlement signed by both sides."""
