"""HTTP routes for the operations on whole charts."""

from consilium.gateway.bulk.routes.parts import Parts as Parts
