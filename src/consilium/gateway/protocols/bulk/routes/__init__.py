"""HTTP routes for the operations on whole charts."""

from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies as RouteDependencies
