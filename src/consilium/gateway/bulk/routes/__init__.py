"""HTTP routes for the operations on whole charts."""

from consilium.gateway.bulk.routes.dependencies import RouteDependencies as RouteDependencies
