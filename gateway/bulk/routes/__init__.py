"""What is asked of whole charts, over HTTP: a file for each kind of request."""

from consilium.gateway.bulk.routes.parts import Parts as Parts
